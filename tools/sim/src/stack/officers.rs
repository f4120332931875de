//! The compliance officers of the regions, who install versions of the rules and freeze accounts while
//! payments go on.
//!
//! They send each request once through any node, so versions may conflict or get lost.
//!
//! All versions have the same rules, except for these points:
//!
//! - The limit on the *total*, the sum that an account has paid, rises with the version's number.
//! - The clients may lack the right to pay in the region's last ledger.
//! - In a world without faults, the data residency rule may forbid one node to store the region's data.

use std::fmt::Write;

use ledger::amendment::Amendment;
use ledger::instruction::operation::{AMEND_ACCOUNTS, PUT_RULES};
use ledger::status::CreateTransferStatus;
use machine::ids::NodeId;
use rulebook::file::File;
use rulebook::keys;
use rulebook::words::moment;
use rules::trail::Subject;
use rules::version::{SigningKey, Version};
use transaction::Ask;
use transaction::reconcile::Obstacle;
use zerocopy::IntoBytes;

use crate::chance::Chance;
use crate::clock::WALL_START_NS;
use crate::plan::Plan;
use crate::stack::bank::{CLOSED_ACCOUNT, PAYMENT_CODE, account_id, ledger};
use crate::stack::{SECOND, Stack, worlds};
use crate::traits::Trait;
use crate::verdict::Scope;
use crate::world::World;

/// A transfer above this amount needs copies at several sites.
pub(super) const LARGE: u128 = 60;
/// A transfer above this amount may not leave its region.
pub(super) const REMOTE_AMOUNT_MAX: u128 = 90;
/// The node at the site that some versions of the rules forbid.
pub(super) const FORBIDDEN_NODE: NodeId = NodeId(2);
/// The first id of the officers' requests (amendments). It is far above the ids of the payments.
const FIRST_ID: u128 = 1 << 80;

/// Returns the limit that a version of the rules sets on each account's total. In half of the runs,
/// most accounts reach the limit.
pub(super) fn limit(seed: u64, version: u64) -> u128 {
    Chance::named(seed, "limit").pick(&[150, 1_000]) * u128::from(1 + version)
}

/// Returns the number of sites that must store a large transfer. If that number is two, the first two
/// nodes are put at the same site, so a Raft commit alone does not guarantee enough sites.
pub(super) fn sites_demanded(plan: &Plan) -> usize {
    let is_fixed = plan.asked.topology.clusters[0].spares == 0 && !plan.asked.faults.is_empty();
    2 + usize::from(is_fixed && Chance::named(plan.seed, "sites").permille(500))
}

pub(crate) fn site(plan: &Plan, node: NodeId) -> String {
    match plan.asked.faults.is_empty() {
        // The node that may be forbidden must have a site of its own.
        true => format!("site {}", node.0),
        false => format!("site {}", node.0.max(4 - sites_demanded(plan) as u32)),
    }
}

fn approvers() -> [SigningKey; 3] {
    [1, 2, 3].map(|seed| SigningKey::from_seed(&[seed; 32]))
}

/// Appends the rules of the version with this number.
fn write_rules(plan: &Plan, number: u64, text: &mut String) {
    // The yearly total resets half a year after the start, so never within a run. The rules refuse with
    // a status that the ledger never gives here otherwise, so their refusals are recognisable.
    let begins = moment(WALL_START_NS + 180 * 86_400 * SECOND);
    let (most, answer) = (
        limit(plan.seed, number),
        "answer = 'credit_account_not_found'",
    );
    let period = match plan.has(Trait::Owners) {
        true => "last = '30 days'".to_owned(),
        false => format!("every = 'year', begins = '{}-01T00:00Z'", &begins[5..7]),
    };
    let rules = [
        (
            "frozen",
            "debit_marks = ['frozen']".to_owned(),
            format!("refuse = true\n{answer}"),
        ),
        (
            "total",
            "amount_above = 0".to_owned(),
            format!("total = {{ most = {most}, per = 'account', {period} }}\n{answer}"),
        ),
        (
            "large",
            format!("amount_above = {LARGE}"),
            format!("sites = {}", sites_demanded(plan)),
        ),
        (
            "abroad",
            format!("outgoing = true, amount_above = {REMOTE_AMOUNT_MAX}"),
            format!("refuse = true\n{answer}"),
        ),
    ];
    // Runs with a planted bug add a rule that refuses some incoming payments. Catching the bug may
    // need a refusal by another region, which is otherwise rare.
    let incoming = worlds::focus(&plan.asked.planted).map(|_| {
        let when = "clients = ['peering'], amount_above = 50".to_owned();
        ("incoming", when, format!("refuse = true\n{answer}"))
    });
    for (name, when, demand) in rules.into_iter().chain(incoming) {
        _ = writeln!(
            text,
            "[[rule]]\nname = '{name}'\nwhen = {{ codes = [{PAYMENT_CODE}], {when} }}\n{demand}"
        );
    }
}

fn draw_version(world: &World, cluster: usize, number: u64, chance: &mut Chance) -> Version {
    let (plan, is_calm) = (&world.plan, world.is_calm);
    let from = WALL_START_NS + world.now + u64::from(!is_calm) * chance.below(2 * SECOND);
    let mut text = format!(
        "cluster = 1\nversion = {number}\nfrom = {}\n[approvers]\n",
        moment(from)
    );
    for (at, key) in approvers().iter().enumerate() {
        _ = writeln!(text, "a{at} = '{}'", keys::public_text(&key.public()));
    }
    if plan.asked.faults.is_empty() && !is_calm && chance.permille(400) {
        text += "[residency]\nsites = ['site 1', 'site 3']\n";
    }
    if !is_calm && chance.permille(300) {
        let groups = plan.asked.topology.clusters[cluster].groups;
        let last = ledger(
            Scope {
                cluster,
                group: groups - 1,
            },
            groups,
        );
        let pay = format!("['1..{}', '{}..{}']", last - 1, last + 1, u32::MAX);
        _ = writeln!(
            text,
            "[clients]\nlocal = {{ read = '*', open = '*', mark = '*', unmark = '*', pay = {pay} }}"
        );
    }
    write_rules(plan, number, &mut text);
    let mut version = File::parse(text.as_bytes())
        .expect("the file is valid")
        .version;
    let signers = if chance.permille(200) { 1 } else { 2 };
    approvers()
        .iter()
        .skip(chance.place(2))
        .take(signers)
        .for_each(|key| version.sign(key));
    version
}

impl Stack {
    /// Lets the officers of each region act with some probability. After the faults, they only
    /// remove restrictions that would keep the cluster from becoming healthy.
    pub(super) fn officiate(&mut self, world: &mut World) {
        for cluster in 0..self.bank.ledger_clusters() {
            let Some(newest) = world.newest_policy(Scope { cluster, group: 0 }) else {
                continue;
            };
            let is_due = match &newest {
                Some(policy) if world.is_calm => {
                    policy.residency.sites.is_some()
                        || policy.clients.is_some()
                        || self.is_counter_entry_refused_by_rule() && self.chance.permille(70)
                }
                Some(_) => self.chance.permille(70),
                None => !world.is_calm && self.chance.permille(400),
            };
            let node = self.chance.pick(&world.nodes_of(cluster)[0].members);
            let (name, request) = if is_due {
                let number = newest.map_or(1, |policy| policy.version + 1);
                let body = draw_version(world, cluster, number, &mut self.chance).encode();
                (
                    "rules-put",
                    Ask {
                        group: 0,
                        operation: PUT_RULES,
                        body,
                    },
                )
            } else if !world.is_calm && self.chance.permille(200) {
                ("account-marked", self.draw_mark(world, cluster))
            } else {
                continue;
            };
            if let Some(process) = &mut self.processes[node] {
                process.services.officers.submit(request);
                world.note_action(node, name);
            }
        }
    }

    /// Returns whether a rule has refused a counter-entry (a correcting transfer) of the last
    /// reconciliation.
    ///
    /// Counter-entries count towards the total of their account, so the reconciliation may need a
    /// version with a higher limit.
    fn is_counter_entry_refused_by_rule(&self) -> bool {
        let mut cases = self
            .disasters
            .report
            .iter()
            .flat_map(|report| &report.cases);
        cases.any(|case| {
            matches!(
                case.obstacle,
                Some(Obstacle::Refused(
                    ..,
                    CreateTransferStatus::CreditAccountNotFound
                ))
            )
        })
    }

    fn draw_mark(&mut self, world: &World, cluster: usize) -> Ask {
        let group = self
            .chance
            .below(world.plan.asked.topology.clusters[cluster].groups);
        let account = (
            account_id(group, self.chance.below(CLOSED_ACCOUNT)),
            self.bank.ledger(Scope { cluster, group }),
        );
        let subject = self
            .chance
            .pick(&[Subject::Mark, Subject::Unmark, Subject::Unmark]);
        let (subject, account) = match subject {
            _ if !world.plan.has(Trait::Owners) => (subject, account),
            Subject::Mark => (Subject::MarkOwner, (account.0, 0)),
            _ => (Subject::UnmarkOwner, (account.0, 0)),
        };
        let mark = Amendment::new(
            subject,
            FIRST_ID + u128::from(world.now),
            account,
            "frozen",
            0,
        );
        Ask {
            group,
            operation: AMEND_ACCOUNTS,
            body: mark.expect("it is valid").as_bytes().to_vec(),
        }
    }
}
