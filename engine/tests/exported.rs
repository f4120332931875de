//! Checks that the crate's root exports every type in the documented methods of `StateMachine`, `Node` and `Client`, so
//! that a program needs no other dependency.

#![allow(dead_code, reason = "the functions only have to compile")]

macro_rules! signatures_in {
    ($module:ident, $root:ident) => {
        mod $module {
            use std::path::Path;
            use std::sync::Arc;

            use $root::{
                Addresses, Admission, Asker, Bytes, Caller, ChapterBytes, Client, ClientError,
                Command, ConnectionError, Discovery, EngineError, GroupId, Index, Layout, Limits,
                Losses, Monitor, Node, NodeBuilder, NodeId, OldHistory, Options, QueryCost,
                QueryProgress, QuerySlice, Recall, Refusal, RestoreError, Security, StateMachine,
                Status, Stopper, Tls,
            };

            use crate::counter::Counter;

            type Attach<M> = fn(&mut M, u64, Arc<dyn ChapterBytes>) -> Result<(), RestoreError>;
            type Machine = fn(GroupId, Limits) -> Counter;

            fn state_machine<M: StateMachine>() {
                let _: fn(&M, u8, &[u8]) -> Result<Admission, Refusal> = M::admit;
                let _: fn(&mut M, Asker, Command<'_>, &mut Vec<u8>) = M::apply_for;
                let _: fn(&mut M, QuerySlice<'_>) -> Option<Index> = M::query_slice;
                let _: fn(&M, u8, &[u8]) -> QueryCost = M::query_cost;
                let _: fn(&mut M) -> Result<(), RestoreError> = M::end_restore;
                let _: Attach<M> = M::attach_chapter;
                let _: fn(&M) -> Option<&dyn OldHistory> = M::old_history;
                let _: fn(&mut M) -> Option<&mut dyn OldHistory> = M::old_history_mut;
                let _: fn(&mut M, u8, &[u8], &mut QueryProgress) -> Recall = M::recall;
            }

            fn node(folder: &Path, options: &Options, machine: Machine) -> Result<(), EngineError> {
                let _: fn(NodeBuilder, Addresses) -> NodeBuilder = NodeBuilder::addresses;
                let _: fn(NodeBuilder, Losses) -> NodeBuilder = NodeBuilder::losses;
                let _: fn(NodeBuilder, Security) -> NodeBuilder = NodeBuilder::security;
                let _: fn(NodeBuilder, Option<Monitor>) -> NodeBuilder = NodeBuilder::monitor;
                let node: Node = Node::start(folder, options, machine)?;
                let _: (NodeId, &Layout, Stopper) = (node.id(), node.layout(), node.stopper());
                node.stop()
            }

            fn client(found: Discovery, tls: Tls, caller: Caller) -> Option<ConnectionError> {
                let mut client = Client::discovered(found, 1).with_tls(tls);
                client.act_for(Some(caller));
                let reply: Result<Bytes, ClientError> = client.request(GroupId(0), 1, Vec::new());
                match reply {
                    Err(ClientError::TimedOut(cause)) => cause,
                    Err(ClientError::Refused(Status::TooLarge)) => Some(ConnectionError::TimedOut),
                    _ => None,
                }
            }
        }
    };
}

signatures_in!(of_engine, engine);
signatures_in!(of_node, node);
