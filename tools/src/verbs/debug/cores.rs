//! Queries every core of every member of a cluster.

use std::net::SocketAddr;
use std::time::Duration;

use engine::addresses::place::Place;
use engine::client::discovery;
use net::client::ClientConnection;
use net::inspect::{InspectHead, ReportHead, Topic};
use net::request::Status;

use crate::failure::Failure;
use crate::nodes::{Contact, Nodes, QueryError, unanswered};
use crate::verbs::status::roll_call::{MemberPoll, NodeAnswer};

/// A connection to one core.
pub(super) struct Core {
    pub(super) connection: ClientConnection,
    timeout: Duration,
}

impl Core {
    /// Returns the core's report on a topic.
    pub(super) fn inspect(&mut self, topic: Topic, argument: u64) -> Result<Vec<u8>, QueryError> {
        self.connection.ask(&InspectHead {
            id: 0,
            topic,
            argument,
        })?;
        let frame = self.connection.receive(self.timeout)?;
        match ReportHead::decode(&frame.head).map(|head| head.status) {
            Ok(Status::Ok) => Ok(frame.bulk.into()),
            Ok(_) => Err(QueryError::Starting),
            Err(_) => Err(QueryError::Report),
        }
    }
}

/// The answers of the cores of a cluster.
pub(super) struct Answers<T> {
    /// The nodes on which every core has answered, each with its id and its cores' answers.
    pub(super) nodes: Vec<(u32, Vec<T>)>,
    /// The other nodes, each with the reason why it has not answered.
    pub(super) silent: Vec<(Place, QueryError)>,
}

impl<T: Send> Answers<T> {
    /// Calls `query` with each core of each node that `poll` knows or finds.
    pub(super) fn take(
        contact: &Contact,
        poll: &mut MemberPoll,
        timeout: Duration,
        query: impl Fn(&mut Core) -> Result<T, QueryError> + Sync,
    ) -> Self {
        let of_node = |mut address: SocketAddr| -> Result<_, QueryError> {
            let connection = contact.connect(address, timeout)?;
            let (welcome, mut core) = (
                *connection.welcome(),
                Core {
                    connection,
                    timeout,
                },
            );
            let members = discovery::members(&mut core.connection, timeout)?;
            let mut status = vec![query(&mut core)?];
            for _ in 1..welcome.cores {
                address.set_port(address.port().saturating_add(1));
                core.connection = contact.connect(address, timeout)?;
                status.push(query(&mut core)?);
            }
            Ok(NodeAnswer {
                node: welcome.node,
                members,
                status,
            })
        };
        let (mut nodes, mut silent) = (Vec::new(), Vec::new());
        let of_host = |host: &Place| Ok(Nodes::query_at(host, of_node)?.1);
        for (host, answer) in poll.take(&contact.addresses, of_host) {
            match answer {
                Ok(answer) => nodes.push((answer.node, answer.status)),
                Err(why) => silent.push((host, why)),
            }
        }
        Self { nodes, silent }
    }

    /// Fails if no node has answered.
    pub(super) fn some(self) -> Result<Self, Failure> {
        match self.nodes.is_empty() {
            true => Err(unanswered(self.silent)),
            false => Ok(self),
        }
    }
}
