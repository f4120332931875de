//! Kills a server with four groups in the middle of a cross-group chain, and shows that the
//! chain ends after the restart. The argument is a new folder for the server's data.

use std::error::Error;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use engine::ledger::instruction::operation::GET_OPEN_TRANSACTIONS;
use engine::{Account, GroupId, Layout, Server, Transfer, TransferFlags};

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// One ledger for each group. Ledger `n` has the accounts `10n` and `10n + 1`.
const LEDGERS: [u32; 4] = [1, 2, 3, 4];

fn main() -> Outcome<()> {
    let arguments: Vec<String> = std::env::args().collect();
    match &arguments[1..] {
        [folder] => kill_and_restart(folder),
        [folder, round] => pay_until_killed(&start(folder)?, round.parse()?),
        _ => Err("give a new folder for the server's data".into()),
    }
}

fn start(folder: &str) -> Outcome<Server> {
    let layout = Layout::single_node(9, "127.0.0.1:4009".parse()?, 4);
    Ok(Server::builder(folder).format_if_new(layout, 1).start()?)
}

/// Sends chains over all four groups from two clients, and prints a line for each answer.
fn pay_until_killed(server: &Server, round: u128) -> Outcome<()> {
    let clients = [server.client()?, server.client()?];
    for ledger in LEDGERS {
        let accounts = [0, 1].map(|n| Account::new(u128::from(10 * ledger + n), ledger, 1));
        clients[0].create_accounts(&accounts)?.wait()?;
    }
    let send = |number: u128| {
        let chain = LEDGERS.map(|ledger| {
            let (id, payer) = ((round << 64) + 10 * number, u128::from(10 * ledger));
            let transfer = Transfer::new(id + u128::from(ledger), ledger, 1);
            let flags = if ledger < 4 {
                TransferFlags::LINKED
            } else {
                TransferFlags::NONE
            };
            transfer
                .between(payer, payer + 1)
                .with_amount(1)
                .with_flags(flags)
        });
        clients[number as usize % 2].create_transfers(&chain)
    };
    let mut earlier = send(0)?;
    for number in 1.. {
        let answer = std::mem::replace(&mut earlier, send(number)?).wait()?;
        assert!(answer.iter().all(|result| result.is_created()));
        writeln!(std::io::stdout(), "paid")?;
    }
    Ok(())
}

/// Returns whether a group has an open transaction. Balances do not show that.
fn has_open_chain(server: &Server) -> Outcome<bool> {
    // This is an `OpenFilter` for one transaction of any age.
    let filter = [u64::MAX, 1, 0, 0].map(u64::to_le_bytes).concat();
    let mut client = server.group_client();
    for group in 0..server.layout().groups {
        let open = client.request(GroupId(group), GET_OPEN_TRANSACTIONS, filter.clone())?;
        if !open.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

#[expect(
    clippy::disallowed_methods,
    reason = "it polls for the resolver's work"
)]
fn kill_and_restart(folder: &str) -> Outcome<()> {
    // A kill may fall between two chains, so it is repeated until it interrupts one.
    for round in 1..=50 {
        let mut command = Command::new(std::env::current_exe()?);
        let command = command.args([folder, &round.to_string()]);
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let mut answers = BufReader::new(child.stdout.take().ok_or("no pipe")?).lines();
        answers.nth(20 + round).ok_or("the server has failed")??;
        child.kill()?;
        child.wait()?;

        let server = start(folder)?;
        if !has_open_chain(&server)? {
            continue;
        }
        for _ in 0..600 {
            if !has_open_chain(&server)? {
                let payees = LEDGERS.map(|ledger| u128::from(10 * ledger + 1));
                let accounts = server.client()?.lookup_accounts(&payees)?.wait()?;
                // Each chain has happened in all groups or in none.
                let posted = accounts[0].credits_posted;
                assert!(accounts.iter().all(|one| one.credits_posted == posted));
                return Ok(writeln!(
                    std::io::stdout(),
                    "no chain is open after kill {round}"
                )?);
            }
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
        return Err("a chain is still open after a minute".into());
    }
    Err("no kill has interrupted a chain".into())
}
