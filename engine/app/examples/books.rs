//! A ledger of another design: entries with several legs, accounts by name, and a journal.

use quorate_app::{App, Context, Host, Layout, Map, Name, Order, Stored, Unavailable, View};
use rkyv::{Archive, Archived, Deserialize, Serialize};

/// Each leg adds an amount to an account.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    pub(crate) legs: Vec<(String, i64)>,
}

#[derive(Archive, Serialize, Deserialize, Debug, PartialEq)]
pub(crate) enum Reply {
    Booked(u64),
    Overdrawn,
    TooLarge,
}

#[derive(Archive, Serialize, Deserialize, Default, Hash)]
pub(crate) struct Books {
    balances: Map<Name, i128>,
}

impl Books {
    fn add(&mut self, account: &str, amount: i128) -> i128 {
        if let Some(balance) = self.balances.get_mut(account) {
            *balance += amount;
            return *balance;
        }
        self.balances.insert(account.into(), amount);
        amount
    }
}

impl App for Books {
    const NAME: &'static str = "books";
    const VERSION: u32 = 1;
    type Command = Entry;
    type Reply = Reply;
    type Query = (String, u64); // an account, and the first position to list
    type Answer = (i128, Vec<Stored<Entry>>); // its balance, and a page of its entries
    type Record = Entry;

    fn check(entry: &Archived<Entry>) -> Result<(), &'static str> {
        let amounts = entry.legs.iter().map(|leg| i128::from(leg.1.to_native()));
        match (entry.legs.len(), amounts.sum::<i128>()) {
            (2..=100, 0) => Ok(()),
            _ => Err("an entry needs 2 to 100 legs that add up to zero"),
        }
    }

    fn apply(&mut self, at: &mut Context<'_, Self>, entry: &Archived<Entry>) -> Reply {
        let mut is_covered = true;
        for leg in entry.legs.iter() {
            let balance = self.add(&leg.0, leg.1.to_native().into());
            is_covered &= leg.0.starts_with("bank/") || balance >= 0;
        }
        let accounts = entry.legs.iter().map(|leg| &leg.0);
        let refusal = match is_covered.then(|| at.append_command(accounts)) {
            Some(Ok(position)) => return Reply::Booked(position),
            Some(Err(_)) => Reply::TooLarge,
            None => Reply::Overdrawn,
        };
        for leg in entry.legs.iter() {
            if self.add(&leg.0, -i128::from(leg.1.to_native())) == 0 {
                self.balances.swap_remove(leg.0.as_str());
            }
        }
        refusal
    }

    fn query(
        &self,
        at: &View<'_, Self>,
        query: &Archived<Self::Query>,
    ) -> Result<Self::Answer, Unavailable> {
        let (account, from) = (query.0.as_str(), query.1.to_native());
        let entries = at.records_of(account, from.., Order::OldestFirst, 50)?;
        Ok((self.balances.get(account).copied().unwrap_or(0), entries))
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = std::env::temp_dir().join("quorate-books");
    let layout = Layout::single_node(9, "127.0.0.1:4009".parse()?, 1); // cluster 9, one group
    let host = Host::<Books>::builder(folder)
        .format_if_new(layout, 1)
        .start()?;
    let client = host.client();

    let legs = [("bank/cash", -100), ("alice", 98), ("bank/fees", 2)];
    let legs = Vec::from(legs.map(|(account, amount)| (account.to_owned(), amount)));
    let reply = client.submit(Entry { legs }).wait()?; // or .await
    let (balance, entries) = client.query(("alice".to_owned(), 0)).wait()?;
    assert!(matches!(reply, Reply::Booked(_)));
    assert_eq!(entries.len() as i128, (balance / 98).min(50)); // Each run adds one.
    Ok(host.stop()?)
}
