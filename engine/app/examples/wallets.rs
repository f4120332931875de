//! Wallets with holds that expire: timers, groups by key, names of operations, a counter, a second version and the
//! test kit.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_app::{
    App, Context, Finding, Key, Order, Previous, Stored, TestKit, Unavailable, View,
};
use rkyv::{Archive, Archived, Deserialize, Serialize};

#[derive(Archive, Serialize, Deserialize)]
pub(crate) enum Command {
    Deposit {
        wallet: u64,
        amount: u32,
    },
    Hold {
        wallet: u64,
        amount: u32,
        millis: u64,
    },
    Capture {
        wallet: u64,
    },
    Release {
        wallet: u64,
    },
}

/// A change of a wallet's total.
#[derive(Archive, Serialize, Deserialize, Debug, PartialEq)]
pub(crate) struct Posting {
    pub(crate) amount: i64,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, Hash, PartialEq)]
pub(crate) struct Wallet {
    pub(crate) free: u64,
    pub(crate) held: u32,
}

/// The state. Version 1 and version 2 differ in one rule, so they share their code.
#[derive(Archive, Serialize, Deserialize, Default, Hash)]
pub(crate) struct Wallets {
    wallets: BTreeMap<u64, Wallet>,
}

fn wallet_of(command: &Archived<Command>) -> u64 {
    match command {
        ArchivedCommand::Deposit { wallet, .. }
        | ArchivedCommand::Hold { wallet, .. }
        | ArchivedCommand::Capture { wallet }
        | ArchivedCommand::Release { wallet } => wallet.to_native(),
    }
}

impl Wallets {
    fn execute<A>(&mut self, at: &mut Context<'_, A>, command: &Archived<Command>) -> bool
    where
        A: App<Command = Command, Record = Posting>,
    {
        let id = wallet_of(command);
        let wallet = self.wallets.entry(id).or_default();
        match command {
            ArchivedCommand::Deposit { amount, .. } => {
                let amount = amount.to_native();
                let posting = Posting {
                    amount: amount.into(),
                };
                at.append([id], &posting).expect("a posting is small");
                wallet.free += u64::from(amount);
            }
            ArchivedCommand::Hold { amount, millis, .. } => {
                let amount = amount.to_native();
                if wallet.held > 0 || wallet.free < u64::from(amount) {
                    return false;
                }
                (wallet.free, wallet.held) = (wallet.free - u64::from(amount), amount);
                let expiry = at.after(Duration::from_millis(millis.to_native()));
                at.set_timer(id, expiry, &Command::Release { wallet: id });
            }
            ArchivedCommand::Capture { .. } => {
                if !at.cancel_timer(id) {
                    return false;
                }
                let amount = -i64::from(std::mem::take(&mut wallet.held));
                at.append([id], &Posting { amount })
                    .expect("a posting is small");
            }
            ArchivedCommand::Release { .. } => {
                at.cancel_timer(id);
                at.count("holds_released", 1);
                wallet.free += u64::from(std::mem::take(&mut wallet.held));
            }
        }
        true
    }

    fn read<A>(&self, at: &View<'_, A>, id: u64) -> Result<Statement, Unavailable>
    where
        A: App<Record = Posting>,
    {
        let postings = at.records_of(id, .., Order::NewestFirst, 10)?;
        Ok((self.wallets.get(&id).copied().unwrap_or_default(), postings))
    }
}

/// A wallet and its last postings.
pub(crate) type Statement = (Wallet, Vec<Stored<Posting>>);

impl App for Wallets {
    const NAME: &'static str = "wallets";
    const VERSION: u32 = 1;
    const OPERATIONS: &'static [&'static str] = &["deposit", "hold", "settle"];
    type Command = Command;
    type Reply = bool;
    type Query = u64;
    type Answer = Statement;
    type Record = Posting;

    fn apply(&mut self, at: &mut Context<'_, Self>, command: &Archived<Command>) -> bool {
        self.execute(at, command)
    }

    fn query(&self, at: &View<'_, Self>, id: &Archived<u64>) -> Result<Statement, Unavailable> {
        self.read(at, id.to_native())
    }

    fn command_key(command: &Archived<Command>) -> Option<Key<'_>> {
        Some(wallet_of(command).into())
    }

    fn query_key(id: &Archived<u64>) -> Option<Key<'_>> {
        Some(id.to_native().into())
    }

    fn command_name(command: &Archived<Command>) -> &'static str {
        match command {
            ArchivedCommand::Deposit { .. } => "deposit",
            ArchivedCommand::Hold { .. } => "hold",
            _ => "settle",
        }
    }
}

/// Version 2, which refuses a deposit above 1,000.
#[derive(Archive, Serialize, Deserialize, Default, Hash)]
pub(crate) struct LimitedWallets(Wallets);

impl From<Wallets> for LimitedWallets {
    fn from(old: Wallets) -> Self {
        Self(old)
    }
}

impl App for LimitedWallets {
    const NAME: &'static str = "wallets";
    const VERSION: u32 = 2;
    type Command = Command;
    type Reply = bool;
    type Query = u64;
    type Answer = Statement;
    type Record = Posting;

    fn previous() -> Option<Previous<Self>> {
        Some(Previous::of::<Wallets>())
    }

    fn apply(&mut self, at: &mut Context<'_, Self>, command: &Archived<Command>) -> bool {
        match command {
            ArchivedCommand::Deposit { amount, .. } if amount.to_native() > 1_000 => false,
            _ => self.0.execute(at, command),
        }
    }

    fn query(&self, at: &View<'_, Self>, id: &Archived<u64>) -> Result<Statement, Unavailable> {
        self.0.read(at, id.to_native())
    }

    fn command_key(command: &Archived<Command>) -> Option<Key<'_>> {
        Wallets::command_key(command)
    }

    fn query_key(id: &Archived<u64>) -> Option<Key<'_>> {
        Wallets::query_key(id)
    }
}

pub(crate) fn main() -> Result<(), Finding> {
    let (wallet, amount, millis) = (7, 5_000, 60_000);
    let mut kit = TestKit::<Wallets>::new(1);
    assert!(kit.submit(Command::Deposit { wallet, amount })?);
    assert!(kit.submit(Command::Hold {
        wallet,
        amount,
        millis
    })?);

    let mut kit = kit.upgrade::<LimitedWallets>()?;
    assert!(!kit.submit(Command::Deposit { wallet, amount })?);
    kit.advance(Duration::from_secs(60))?; // The hold expires.
    assert_eq!(kit.query(wallet)?.0.free, 5_000);
    kit.finish()?;
    Ok(())
}
