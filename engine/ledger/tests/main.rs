//! Black-box tests of the ledger: scripts for each topic, a reference model, and properties of long
//! random runs.

mod aged;
mod commands;
mod reference;
mod rules_model;
mod script;
mod twin;

mod accounts;
mod balancing;
mod barriers;
mod chains;
mod changes;
mod closing;
mod credit_limits;
mod damage;
mod differential;
mod history;
mod horizon;
mod hostile;
mod hostile_volumes;
mod hostility;
mod imports;
mod indexes;
mod lanes;
mod last_copies;
mod ledger_states;
mod limits;
mod machine;
mod memory;
mod periods;
mod plain;
mod queries;
mod redaction;
mod replay;
mod rule_decisions;
mod slices;
mod sparse;
mod splits;
mod tables;
mod transfers;
mod trial;
mod two_phase;
mod value_dates;
