//! Upgrades of an application, and programs that have the wrong version for their data.

use quorate_app::{
    App, Context, EngineError, Error, Finding, Order, Previous, TestKit, Unavailable, View,
};
use rkyv::{Archive, Archived, Deserialize, Serialize};

use crate::cluster::{Cluster, done, wait_until};
use crate::wallets::{Command, LimitedWallets, Wallets};

/// Defines one version of an application that sums numbers of the given type. Each command adds its number at once. The
/// first command also adds its number again a second later.
macro_rules! sums {
    ($name:ident, $version:expr, $number:ty, $previous:expr) => {
        #[derive(Archive, Serialize, Deserialize, Default, Hash)]
        struct $name($number);

        impl App for $name {
            const NAME: &'static str = "sums";
            const VERSION: u32 = $version;
            type Command = $number;
            type Reply = ();
            type Query = ();
            type Answer = ($number, Vec<$number>);
            type Record = $number;

            fn apply(&mut self, at: &mut Context<'_, Self>, number: &Archived<$number>) {
                let number = number.to_native();
                self.0 += number;
                if at.append(["all"], &number) == Ok(0) {
                    at.set_timer("again", at.now() + 1_000_000_000, &number);
                }
            }

            fn query(&self, at: &View<'_, Self>, _: &()) -> Result<Self::Answer, Unavailable> {
                let records = at.records(.., Order::OldestFirst, 10)?;
                Ok((self.0, records.iter().map(|stored| stored.record).collect()))
            }

            fn previous() -> Option<Previous<Self>> {
                $previous
            }
        }
    };
}

sums!(Narrow, 1, u16, None);
sums!(Wide, 2, u32, Some(Previous::of::<Narrow>()));
sums!(Widest, 3, u64, Some(Previous::of::<Wide>()));
sums!(WideWithoutPast, 2, u32, None);
sums!(WideWithOldVersion, 1, u32, None);

impl From<Narrow> for Wide {
    fn from(old: Narrow) -> Self {
        Self(old.0.into())
    }
}

impl From<Wide> for Widest {
    fn from(old: Wide) -> Self {
        Self(old.0.into())
    }
}

#[test]
fn an_upgrade_over_two_versions_converts_the_state_the_timers_and_the_records()
-> Result<(), Finding> {
    let mut kit = TestKit::<Narrow>::new(1);
    kit.submit(7)?;
    let mut kit = kit.upgrade::<Widest>()?;
    kit.submit(1_u64 << 40)?;
    kit.advance(std::time::Duration::from_secs(5))?;
    assert_eq!(kit.query(())?, (14 + (1 << 40), vec![7, 1 << 40, 7]));
    kit.finish().map(drop)
}

/// Returns why a program cannot run on node 1. The node may detect that at its start, or while it applies the log.
fn refusal<A: App>(cluster: &Cluster) -> String {
    let ended: Result<(), EngineError> =
        cluster.builder::<A>(1).start().and_then(|host| host.wait());
    ended.expect_err("it is the wrong program").to_string()
}

#[test]
fn a_program_that_lacks_the_version_of_its_data_says_so_and_harms_nothing() {
    let cluster = Cluster::new(1, 1);
    let host = cluster.start::<Narrow>(1);
    assert_eq!(done(host.client().submit(0)), Ok(()));
    assert_eq!(done(host.client().submit(5)), Ok(()));
    host.stop().expect("no error");
    for has_file in [true, false] {
        if !has_file {
            std::fs::remove_file(cluster.folder(1).join("application")).expect("it was written");
        }
        assert!(refusal::<WideWithoutPast>(&cluster).contains("App::previous"));
        assert!(refusal::<WideWithOldVersion>(&cluster).contains("in a new VERSION"));
    }

    let host = cluster.start::<Wide>(1);
    assert_eq!(done(host.client().submit(100_000)), Ok(()));
    host.stop().expect("no error");
    assert!(refusal::<Narrow>(&cluster).contains("start a program that has version 2"));
    let host = cluster.start::<Wide>(1);
    assert_eq!(
        done(host.client().query(())).map(|answer| answer.0),
        Ok(100_005)
    );
}

#[test]
fn a_cluster_keeps_its_version_until_every_member_has_the_new_one() {
    let cluster = Cluster::new(3, 2);
    let mut old = cluster.start_all::<Wallets>();
    let client = cluster.connect::<Wallets>();
    let deposits = || {
        (0..8).map(|wallet| Command::Deposit {
            wallet,
            amount: 5_000,
        })
    };
    let mut new = Vec::new();
    for node in 1..=3 {
        // Only version 1 accepts this amount.
        assert_eq!(done(client.submit_all(deposits())), [Ok(true); 8]);
        old.remove(&node)
            .expect("it runs")
            .stop()
            .expect("it has not failed");
        new.push(cluster.start::<LimitedWallets>(node));
    }
    assert_eq!(done(new[0].client().submit_all(deposits())), [Ok(false); 8]);
    for wallet in 0..8_u64 {
        let (found, postings) = done(new[1].client().query(wallet)).expect("an answer");
        assert_eq!((found.free, postings.len()), (15_000, 3));
    }
    assert_eq!(
        done(client.submit_all(deposits())),
        [Err(Error::OtherVersion); 8]
    );

    let file = cluster.folder(1).join("application");
    let is_recorded =
        || std::fs::read_to_string(&file).is_ok_and(|line| line.starts_with("wallets 2 "));
    wait_until("node 1 has upgraded", is_recorded);
    new.remove(0).stop().expect("no error");
    assert!(refusal::<Wallets>(&cluster).contains("start a program that has version 2"));
}
