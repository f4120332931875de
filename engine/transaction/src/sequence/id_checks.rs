//! The rounds in which a coordinator asks all groups about the ids of its chains.

use ledger::id_check::REVOKE_CLAIMS;
use ledger::instruction::operation::{CHECK_ACCOUNT_IDS, EXAMINE_ACCOUNTS, EXAMINE_TRANSFERS};
use zerocopy::IntoBytes;

use crate::attempt::{Backoff, CommitStep};
use crate::id_check::{self, Findings};
use crate::sequence::IntentCoordinator;
use crate::{Ask, Garbled};

impl IntentCoordinator {
    /// Returns a request for every group about the chains in `checking`, which are all at the same step.
    pub(super) fn check_requests(&self) -> Vec<Ask> {
        let chains = || self.checking.iter().map(|at| &self.chains[*at]);
        let first = &self.chains[self.checking[0]];
        let suspects = || chains().flat_map(|chain| chain.suspects().copied());
        let suspects = || Vec::from_iter(suspects()).as_bytes().to_vec();
        let (operation, body) = match (first.step(), first.has_accounts()) {
            (CommitStep::Examine, true) => (EXAMINE_ACCOUNTS, suspects()),
            (CommitStep::Examine, false) => (EXAMINE_TRANSFERS, suspects()),
            (_, true) => {
                let ids = chains().flat_map(|chain| chain.ids());
                (CHECK_ACCOUNT_IDS, ids.flat_map(u128::to_le_bytes).collect())
            }
            (_, false) => {
                let mut ids = Vec::from_iter(chains().flat_map(|chain| chain.checked_ids()));
                ids.sort_unstable();
                let ask = |group| id_check::ask(group, &ids, &[], &[]);
                return (0..self.groups).map(ask).collect();
            }
        };
        let ask = |group| Ask {
            group,
            operation,
            body: body.clone(),
        };
        (0..self.groups).map(ask).collect()
    }

    /// Hands each chain its share of the answers to [`Self::check_requests`], and returns the chains' indexes.
    pub(super) fn ids_checked<B: AsRef<[u8]>>(
        &mut self,
        answers: &[B],
    ) -> Result<Vec<usize>, Garbled> {
        let first = &self.chains[self.checking[0]];
        let waits = match (first.step(), first.has_accounts()) {
            (CommitStep::Examine, _) => self.examined(answers),
            (_, true) => self.account_ids_checked(answers)?,
            (_, false) => self.transfer_ids_checked(answers),
        };
        self.round.pause(match waits {
            true => Backoff::Exponential,
            false => Backoff::No,
        });
        Ok(std::mem::take(&mut self.checking))
    }

    /// Hands the groups' detailed findings to the chains. Returns whether the first open chain has to wait.
    fn examined<B: AsRef<[u8]>>(&mut self, answers: &[B]) -> bool {
        let (mut end, mut waits) = (0, false);
        for at in &self.checking {
            let (chain, start) = (&mut self.chains[*at], end);
            end += chain.suspects().count();
            let findings = (start..end).map(|nth| Findings::of(answers, nth));
            waits |= chain.examined(findings) && *at == self.first;
        }
        waits
    }

    fn account_ids_checked<B: AsRef<[u8]>>(&mut self, answers: &[B]) -> Result<bool, Garbled> {
        let (mut rest, mut waits) = (Vec::from_iter(answers.iter().map(AsRef::as_ref)), false);
        for at in &self.checking {
            let count = self.chains[*at].ids().count();
            let own = rest.iter_mut().map(|states| states.split_off(..count));
            let own = own.collect::<Option<Vec<&[u8]>>>().ok_or(Garbled)?;
            waits |= self.chains[*at].account_ids_checked(&own) && *at == self.first;
        }
        Ok(waits)
    }

    /// Takes the groups' answers about the chains' transfer ids.
    ///
    /// A session that has claimed one of the ids may belong to a client that has gone, so the chains revoke the claim
    /// and ask again. The chains are already prepared, so any session that claims the ids later sees the chains and
    /// gives way.
    fn transfer_ids_checked<B: AsRef<[u8]>>(&mut self, answers: &[B]) -> bool {
        let is_claimed = |answer: &B| id_check::is_claimed(answer.as_ref());
        if answers.iter().any(is_claimed) {
            let asked = self.check_requests().into_iter().zip(answers);
            for (check, _) in asked.filter(|(_, answer)| is_claimed(answer)) {
                self.news.push(Ask {
                    operation: REVOKE_CLAIMS,
                    ..check
                });
            }
            return true;
        }
        let suspicious = id_check::suspicious(answers);
        for at in &self.checking {
            self.chains[*at].transfer_ids_checked(&suspicious);
        }
        false
    }
}
