//! Chooses the moves that even out the load of the cores. The planner is a pure function, which greedily reduces the
//! sum of the squares of the cores' loads.
//!
//! - A move must help in every period of the measurement, so a short burst causes none.
//! - A move shifts at most three quarters of the difference in load between its two cores. The opposite
//!   move therefore never qualifies under the same load.
//! - A move never concentrates a group's copies at one site more than before.
//! - A plan moves each copy and each leadership at most once.

use machine::ids::NodeId;

/// The number of periods into which a measurement is divided.
pub(super) const PERIODS: usize = 3;
/// The most moves in one plan.
pub(super) const MOVES_MAX: usize = 64;
/// Two cores count as imbalanced if their loads differ by this fraction of the higher load, and also by
/// `DIFFERENCE_MIN` of a core's time.
const IMBALANCE_MIN: f64 = 0.2;
const DIFFERENCE_MIN: f64 = 0.01;
/// The smallest and the largest fraction of two cores' difference in load that one move may shift.
const CARRIED_MIN: f64 = 0.005;
const CARRIED_MAX: f64 = 0.75;
/// The smallest fraction of a core's time that is worth a move.
const LOAD_MIN: f64 = 0.002;
/// Moving a copy transfers data, so it is chosen over moving a leader only if its gain is this many times as large.
const COPY_COST: f64 = 4.0;
/// A disk that is this full receives no copy from a disk that is emptier by more than `DISK_MARGIN`.
const DISK_CROWDED: f64 = 0.8;
const DISK_MARGIN: f64 = 0.01;

/// A fraction of a core's time, in each period.
pub(super) type Load = [f64; PERIODS];

#[derive(Clone, Debug)]
pub(super) struct MeasuredNode {
    pub(super) id: NodeId,
    pub(super) site: String,
    /// For each core, the combined load of the groups that are too small to be listed individually.
    pub(super) cores: Vec<Load>,
    pub(super) is_resting: bool,
    pub(super) disk_used_ratio: f64,
}

#[derive(Clone, Debug)]
pub(super) struct MeasuredGroup {
    pub(super) id: u64,
    /// The positions of the voters among the nodes, with the preferred leader first.
    pub(super) voters: Vec<usize>,
    /// False if the group is not led by its preferred leader, as when another node is nearer to a quorum.
    /// A new preference would then have no effect.
    pub(super) follows_preference: bool,
    /// The load that applying entries puts on every voter.
    pub(super) applying: Load,
    /// The additional load that requests put on the leader.
    pub(super) requests: Load,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum MoveKind {
    Leader,
    Copy,
}

#[derive(Clone, Debug, serde::Serialize)]
pub(super) struct Move {
    pub(super) group: u64,
    pub(super) kind: MoveKind,
    pub(super) from: CoreChange,
    pub(super) to: CoreChange,
    /// The group's voters after the move, with its preferred leader first.
    pub(super) voters: Vec<u32>,
}

/// The mean load of a core's groups before a move, and the load that is expected after it.
#[derive(Clone, Copy, Debug, serde::Serialize)]
pub(super) struct CoreChange {
    pub(super) node: u32,
    pub(super) core: usize,
    pub(super) ratio_before: f64,
    pub(super) ratio_after: f64,
}

/// Returns the moves in the order in which they are to be made.
pub(super) fn plan(nodes: &[MeasuredNode], groups: Vec<MeasuredGroup>) -> Vec<Move> {
    let mut planner = Planner::new(nodes, groups);
    planner.make_all();
    planner.moves
}

/// Returns the load of the busiest core that runs one of the `watched` groups. With `may_move`, it returns the load
/// after the moves that [`plan`] would choose.
pub(super) fn peak(
    nodes: &[MeasuredNode],
    groups: Vec<MeasuredGroup>,
    may_move: bool,
    watched: &[u64],
) -> Load {
    let mut planner = Planner::new(nodes, groups);
    if may_move {
        planner.make_all();
    }
    let mut peak = Load::default();
    for group in planner
        .groups
        .iter()
        .filter(|one| watched.contains(&one.id))
    {
        for &node in &group.voters {
            let load = planner.cores[node][nodes[node].core_of(group.id)];
            peak = std::array::from_fn(|period| peak[period].max(load[period]));
        }
    }
    peak
}

pub(super) fn mean(load: Load) -> f64 {
    load.iter().sum::<f64>() / PERIODS as f64
}

pub(super) fn sum(one: Load, other: Load) -> Load {
    std::array::from_fn(|period| one[period] + other[period])
}

impl MeasuredGroup {
    /// Returns the group's load on the voter at this position in `voters`.
    pub(super) fn load_on(&self, rank: usize) -> Load {
        match rank {
            0 => sum(self.applying, self.requests),
            _ => self.applying,
        }
    }
}

/// A possible move. Its group and its destination are positions in the planner's lists.
struct Candidate {
    group: usize,
    /// The position, among the group's voters, of the voter that gives up load.
    rank: usize,
    to: usize,
    kind: MoveKind,
    load: Load,
    gain: f64,
}

struct Planner<'a> {
    nodes: &'a [MeasuredNode],
    groups: Vec<MeasuredGroup>,
    /// The load of each core of each node.
    cores: Vec<Vec<Load>>,
    moves: Vec<Move>,
}

impl<'a> Planner<'a> {
    fn new(nodes: &'a [MeasuredNode], mut groups: Vec<MeasuredGroup>) -> Self {
        let mut cores = Vec::from_iter(nodes.iter().map(|node| node.cores.clone()));
        for group in &groups {
            for (rank, &node) in group.voters.iter().enumerate() {
                let core = &mut cores[node][nodes[node].core_of(group.id)];
                *core = sum(*core, group.load_on(rank));
            }
        }
        groups.retain(|group| mean(group.load_on(0)) >= LOAD_MIN);
        Self {
            nodes,
            groups,
            cores,
            moves: Vec::new(),
        }
    }

    fn make_all(&mut self) {
        while self.moves.len() < MOVES_MAX
            && let Some(best) = self.best_candidate()
        {
            self.make(&best);
        }
    }

    fn best_candidate(&self) -> Option<Candidate> {
        let ranks =
            |group: usize| (0..self.groups[group].voters.len()).map(move |rank| (group, rank));
        (0..self.groups.len())
            .flat_map(ranks)
            .flat_map(|(group, rank)| {
                (0..self.nodes.len()).filter_map(move |to| self.candidate(group, rank, to))
            })
            .min_by(|one, other| other.gain.total_cmp(&one.gain))
    }

    /// Returns the move that shifts load from one of a group's voters to the node `to`, if that move is permitted and
    /// helps.
    fn candidate(&self, position: usize, rank: usize, to: usize) -> Option<Candidate> {
        let group = &self.groups[position];
        let from = group.voters[rank];
        let (kind, load, cost) = match group.voters.contains(&to) {
            true if rank == 0 && group.follows_preference => {
                (MoveKind::Leader, group.requests, 1.0)
            }
            false if self.may_copy(group, from, to) => {
                (MoveKind::Copy, group.load_on(rank), COPY_COST)
            }
            _ => return None,
        };
        let [busier, idler] =
            [from, to].map(|node| self.cores[node][self.nodes[node].core_of(group.id)]);
        let helps = |period: usize| {
            let difference = busier[period] - idler[period];
            let worthwhile = LOAD_MIN.max(CARRIED_MIN * difference)..=CARRIED_MAX * difference;
            difference >= DIFFERENCE_MIN.max(IMBALANCE_MIN * busier[period])
                && worthwhile.contains(&load[period])
        };
        let repeats = |made: &Move| {
            let is_same_copy =
                made.to.node == self.nodes[from].id.0 || made.from.node == self.nodes[to].id.0;
            (made.group, made.kind) == (group.id, kind)
                && (kind == MoveKind::Leader || is_same_copy)
        };
        let is_good = !self.nodes[to].is_resting
            && (0..PERIODS).all(helps)
            && !self.moves.iter().any(repeats);
        is_good.then(|| Candidate {
            group: position,
            rank,
            to,
            kind,
            load,
            gain: mean(load) * (mean(busier) - mean(idler) - mean(load)) / cost,
        })
    }

    fn may_copy(&self, group: &MeasuredGroup, from: usize, to: usize) -> bool {
        let others_at_site_of = |node: usize| {
            let others = group.voters.iter().filter(|voter| **voter != from);
            others
                .filter(|voter| self.nodes[**voter].site == self.nodes[node].site)
                .count()
        };
        let disk_max = DISK_CROWDED.max(self.nodes[from].disk_used_ratio + DISK_MARGIN);
        // A node without a location may be at any site, so the rules do not count it as a further site.
        let loses_site = self.nodes[to].site.is_empty() && !self.nodes[from].site.is_empty();
        self.nodes[to].disk_used_ratio <= disk_max
            && !loses_site
            && others_at_site_of(to) <= others_at_site_of(from)
    }

    fn make(&mut self, chosen: &Candidate) {
        let group = &mut self.groups[chosen.group];
        let from = group.voters[chosen.rank];
        match group.voters.iter().position(|voter| *voter == chosen.to) {
            Some(rank) => group.voters.swap(0, rank),
            None => group.voters[chosen.rank] = chosen.to,
        }
        let [from, to] = [(from, -1.0), (chosen.to, 1.0)].map(|(node, sign)| {
            let core = self.nodes[node].core_of(group.id);
            let before = self.cores[node][core];
            self.cores[node][core] = sum(before, chosen.load.map(|ratio| sign * ratio));
            CoreChange {
                node: self.nodes[node].id.0,
                core,
                ratio_before: mean(before),
                ratio_after: mean(self.cores[node][core]),
            }
        });
        self.moves.push(Move {
            group: group.id,
            kind: chosen.kind,
            from,
            to,
            voters: group
                .voters
                .iter()
                .map(|node| self.nodes[*node].id.0)
                .collect(),
        });
    }
}

impl MeasuredNode {
    fn core_of(&self, group: u64) -> usize {
        net::placement::core_of(group, self.cores.len() as u16).into()
    }
}

#[cfg(test)]
mod tests;
