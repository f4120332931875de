//! Tests that resolvers end the transactions that were opened below format level 5. At those levels, a group prepares
//! its part as a pending transfer, which is called a reservation.

use ledger::instruction::operation::{RESERVE, RESOLVE};
use ledger::transaction::{Reserve, Resolve, number};
use machine::levels::LEVEL_MAX;
use zerocopy::IntoBytes;

use crate::world::{Site, World, transfer};

/// Returns whether each group has its transfer after the format level has been raised and the resolvers have run. The
/// first `reserved` groups have reserved, and the first group is the decider.
fn ends(mut world: World, sites: [Site; 2], reserved: usize, is_posted: bool) -> [bool; 2] {
    let number = number(1, 1, 1, 0).into();
    let head = Reserve {
        number,
        first_group: sites[0].address.into(),
        events: 1.into(),
        ..Reserve::default()
    };
    let events = sites.map(|site| (site.address, transfer(7, (2, 3), 5, site.ledger)));
    for (group, event) in &events[..reserved] {
        let body = [head.as_bytes(), event.as_bytes()].concat();
        world.send(*group, RESERVE, &body);
    }
    if is_posted {
        let post = Resolve {
            number,
            posts: 1.into(),
            ..Resolve::default()
        };
        world.send(sites[0].address, RESOLVE, post.as_bytes());
    }
    assert!(world.check_books().is_err(), "a reservation is open");
    let mut world = world.at_level(LEVEL_MAX);
    (0..world.groups.len()).for_each(|at| world.restart(at));
    assert_eq!(world.settle(), Ok(()));
    assert_eq!(world.check_books(), Ok(()));
    events.map(|event| world.has_transfer(&event))
}

#[test]
fn open_reservations_end_as_their_decider_says_in_one_cluster_and_between_regions() {
    for found in [World::found_at, World::of_regions_at] {
        for (reserved, is_posted) in [(1, false), (2, false), (2, true)] {
            let world = found(0, 4);
            let last = world.sites.iter().rfind(|site| !site.decides());
            let sites = [world.sites[0], *last.expect("a group with accounts")];
            assert_eq!(ends(world, sites, reserved, is_posted), [is_posted; 2]);
        }
    }
}
