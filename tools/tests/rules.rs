//! Tests a region's rules on real processes. The tests follow the manual's procedure, and also leave out steps or get
//! them wrong.

pub(crate) mod border;
mod copies;
mod customers;
mod matrix;
mod residency;

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::http::client::Http;
use crate::http::{alone, flagged, open_accounts, transfer};
use crate::processes::{CLUSTER, output_of, quorate, until};
use crate::shell::Shell;

/// A folder with the keys of three approvers, and the flags that name their cluster.
pub(crate) struct Office {
    shell: Shell,
    cluster: u64,
    approvers: String,
}

impl Office {
    /// Creates the approvers' keys in the folder of a cluster.
    pub(crate) fn of(cluster: &Cluster) -> Self {
        let flags = format!("--addresses {}", cluster.at());
        Self::open(cluster.local().with(&flags), cluster.target.cluster)
    }

    pub(crate) fn open(shell: Shell, cluster: u64) -> Self {
        let mut office = Self {
            shell,
            cluster,
            approvers: String::new(),
        };
        for name in ["compliance", "risk", "safe"] {
            office.approvers += &format!(
                "{name} = \"{}\"\n",
                office.local(&format!("rules key {name}.key")).1.trim()
            );
        }
        office
    }

    /// Runs a command without the cluster's flags. Returns its exit code and all its output.
    fn local(&self, line: &str) -> (i32, String) {
        let (code, printed) = self.shell.with("").run(line);
        (code.expect("it exits"), printed)
    }

    /// Runs a command against the cluster, and checks its exit code and a part of its output.
    #[track_caller]
    pub(crate) fn expect(&self, line: &str, code: i32, part: &str) -> String {
        self.shell.ends(line, code, &[part])
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.expect(&format!("{line} --output json"), 0, ""))
            .expect("it is JSON")
    }

    fn write(&self, version: u64, from: &str, rest: &str) {
        let text = format!(
            "cluster = {}\nversion = {version}\nfrom = {from}\n[approvers]\n{}{rest}",
            self.cluster, self.approvers
        );
        std::fs::write(self.shell.base.join("r.toml"), text).expect("it is writable");
    }

    fn sign(&self, name: &str) -> String {
        let (code, text) = self.local(&format!("rules sign r.toml --key {name}.key"));
        assert_eq!(code, 0, "{text}");
        text
    }

    /// Writes a version of the rules that is valid at once, and signs it.
    pub(crate) fn prepare(&self, version: u64, rest: &str) {
        self.write(version, PAST, rest);
        self.sign("compliance");
        self.sign("risk");
    }

    #[track_caller]
    pub(crate) fn put(&self, version: u64, rest: &str) {
        self.prepare(version, rest);
        self.expect("rules put r.toml", 0, "it is in force");
    }
}

const PAST: &str = "2020-01-01T00:00:00Z";

const RULES: &str = r#"
[[rule]]
name = "=yearly"
when = { ledgers = [1] }
total = { most = 100, per = "account", every = "year", begins = "07-01T00:00Z" }
report = true
[[rule]]
name = "frozen accounts"
when = { debit_marks = ["frozen"] }
refuse = true
answer = "debit_account_already_closed"
"#;

fn node() -> (Cluster, Office, Http) {
    let (cluster, mut http) = alone("");
    open_accounts(&mut http);
    let office = Office::of(&cluster);
    (cluster, office, http)
}

#[test]
fn a_version_needs_its_cluster_its_number_and_two_signatures_of_its_present_text() {
    let (_cluster, mut office, _) = node();
    office.expect("rules show", 1, "has no rules");
    office.expect("rules put r.toml", 2, "E1110");
    office.write(1, PAST, "[[rule]]\nnaem = 'x'\n");
    office.expect("rules put r.toml", 2, "r.toml, line 9");
    office.write(1, PAST, RULES);
    office.expect("rules check r.toml", 0, "added    rule \"frozen accounts\"");
    office.expect("rules put r.toml", 1, "none has signed");
    office.sign("risk");
    office.sign("risk");
    office.expect("rules put r.toml", 1, "only risk has signed");
    office.write(1, PAST, &RULES.replace("100", "200"));
    assert_contains!(
        office.sign("safe"),
        "removed because the file has changed: 1"
    );
    office.cluster += 1;
    office.prepare(1, RULES);
    office.expect("rules put r.toml", 1, "the nodes belong to cluster 5");
    office.cluster -= 1;
    office.put(1, RULES);
    office.expect("rules put r.toml", 0, "the newest version already");
    assert_eq!(
        office.expect("rules show", 0, ""),
        std::fs::read_to_string(office.shell.base.join("r.toml")).expect("it exists")
    );
    office.prepare(1, "");
    office.expect("rules put r.toml", 1, "version = 2");
    office.prepare(
        2,
        &RULES
            .replace("[1]", "[1, 2]")
            .replace("\"account\"", "\"owner\""),
    );
    office.expect("rules put r.toml", 2, "once in each");
    office.write(2, "2200-01-01T00:00:00Z", "");
    office.sign("risk");
    office.sign("safe");
    office.expect("rules put r.toml", 0, "it waits for its start time");
    assert_eq!(office.json("rules show")["in_force"], 1);
    let key = office.local("rules key risk.key").1;
    assert!(
        office.approvers.contains(key.trim()),
        "an existing key is kept"
    );
    assert_eq!(office.local("rules sign r.toml --key r.toml").0, 2);
}

#[test]
fn a_new_approver_proves_their_key_and_a_waiting_version_hides_no_change() {
    let (_cluster, mut office, _) = node();
    let real = office.approvers.clone();
    office.approvers += &format!("spare = 'ed25519:{}'\n", "4".repeat(64));
    office.prepare(1, RULES);
    office.expect("rules check r.toml", 0, "approver spare is a placeholder");
    office.expect("rules put r.toml", 1, "missing for spare");
    office.approvers.clone_from(&real);
    office.put(1, RULES);
    office.approvers += &format!("new = '{}'\n", office.local("rules key new.key").1.trim());
    office.write(2, "2200-01-01T00:00:00Z", "");
    office.sign("risk");
    office.sign("safe");
    office.expect("rules put r.toml", 1, "missing for new");
    office.sign("new");
    office.expect("rules put r.toml", 0, "it waits for its start time");
    office.write(3, PAST, "");
    let reply = office.expect("rules check r.toml", 0, "removed  rule \"frozen accounts\"");
    assert_contains!(
        reply,
        "version 1, which is in force",
        "replaces version 2",
        "\"frozen\" any more",
    );
    office.expect(
        "rules log --count 1 --output csv",
        0,
        "only the newest 1 of",
    );
}

#[test]
fn an_import_that_the_rules_would_refuse_is_not_begun() {
    let gateway = crate::ports::free_address(1);
    let (_source, mut http) = alone(&format!("--tigerbeetle={gateway}"));
    open_accounts(&mut http);
    assert_eq!(
        [10, 11, 12].map(|id| pay(&mut http, id, 40)),
        ["created"; 3]
    );
    let (target, _) = alone("");
    let office = Office::of(&target);
    office.expect("status --until healthy", 0, "");
    office.put(1, RULES);
    let import = format!("import --source {gateway} --from-cluster {CLUSTER}");
    office.expect(
        &format!("{import} --dry-run"),
        0,
        "transfer 12, by rule \"=yearly\"",
    );
    office.expect(&import, 1, "would refuse 1 of the transfers");
    office.put(
        2,
        "[clients]\nlocal = { read = '*', pay = '*', open = [2] }\n",
    );
    office.expect(&import, 1, "the right `open`");

    office.put(3, &RULES.replace("100", "130"));
    assert_eq!(pay(&mut http, 14, 1), "created");
    office.expect(&format!("{import} --ahead"), 0, "");
    let counts = office.expect("rules try r.toml --counts =yearly", 0, "");
    assert_eq!(counts.lines().count(), 1, "the total has them: {counts}");
    let mut hold = crate::http::flagged(transfer(13, 1, 2, 60, 1), "pending");
    hold["timeout"] = 3_600.into();
    assert_eq!(http.pay(&[hold]), ["created"]);
    office.expect(&import, 1, "transfer 13, still pending, was tried");
    office.put(4, "");
    office.expect(&import, 0, "");
}

fn pay(http: &mut Http, id: u64, amount: u64) -> String {
    http.pay(&[transfer(id, 1, 2, amount, 1)]).remove(0)
}

#[test]
fn rules_are_tried_counted_enforced_explained_reported_and_audited() {
    let (_cluster, office, mut http) = node();
    assert_eq!(pay(&mut http, 10, 70), "created");
    office.write(1, PAST, &RULES.replace("100", "69"));
    office.expect("rules try r.toml", 0, "would have refused 1 of 1 transfers");
    office.put(1, RULES);
    assert_eq!(pay(&mut http, 11, 10), "created");
    let used = office.expect("rules try r.toml --counts =yearly", 0, ",1,1,70\n");
    std::fs::write(office.shell.base.join("used.csv"), used).expect("it is writable");
    assert_eq!(
        office.json("rules count =yearly used.csv")["totals"][0]["created"],
        1
    );
    assert_eq!(
        office.json("rules count =yearly used.csv")["totals"][0]["existed"],
        1
    );
    assert_eq!(
        [pay(&mut http, 12, 21), pay(&mut http, 13, 15)],
        ["exceeds_credits", "created"]
    );
    office.expect("rules why 12", 0, "account 1 had used 80 of 100");
    office.expect("rules why 13", 1, "E4113");
    let why = &http.get("/v1/refusals/12")[0];
    assert_eq!(
        json!([why["rule"], why["approved_by"], why["total"]["asked"]]),
        json!(["=yearly", ["compliance", "risk"], "21"])
    );
    freeze_and_audit(&office, &mut http);
    let time = http.get("/v1/transfers/13")["timestamp"].clone();
    let time = time.as_str().expect("a time").parse().expect("a number");
    let day = jiff::Timestamp::from_nanosecond(time).expect("a time");
    office.expect(
        &format!("rules report --day {} --output csv", day.strftime("%F")),
        0,
        "\n\"'=yearly\",transfer,13,1,1,15,1,",
    );
}

/// Freezes an account, checks that a chain with that account then fails, and finds each step in the audit trail.
fn freeze_and_audit(office: &Office, http: &mut Http) {
    let checkpoint = office.json("rules log")["checkpoint"]
        .as_str()
        .expect("a checkpoint")
        .to_owned();

    office.expect(
        "rules mark frosen 3 --ledger 2",
        1,
        "name_not_found: No version",
    );
    office.expect("rules mark frozen 3 --ledger 2 --case 88", 0, "");
    let chain = json!([
        flagged(transfer(14, 1, 2, 5, 1), "linked"),
        transfer(15, 3, 4, 5, 2)
    ]);
    assert_eq!(
        http.write("/v1/transfers", &chain),
        ["linked_event_failed", "debit_account_already_closed"]
    );
    until("the chain has ended", || {
        office
            .local(&format!("rules why 15 {}", office.shell.flags))
            .1
            .contains("frozen accounts")
    });
    assert_eq!(
        pay(http, 18, 5),
        "created",
        "the chain has given its share back"
    );
    let unmark =
        json!([{ "id": 16, "account_id": 3, "ledger": 2, "kind": "unmark", "name": "frozen" }]);
    assert_eq!(http.write("/v1/amendments", &unmark), ["created"]);
    assert_eq!(http.pay(&[transfer(17, 3, 4, 5, 2)]), ["created"]);
    office.expect("account credit --ledger 1 --account 2 --set 9", 0, "");
    let log = office.json(&format!("rules log --checkpoint {checkpoint}"));
    assert_eq!(
        crate::http::client::column(&log["records"], "kind"),
        ["mark", "refusal", "unmark", "credit_limit"]
    );
    office.expect(
        &format!(
            "rules log --checkpoint 1{}",
            &checkpoint[checkpoint.find('-').expect("two parts")..]
        ),
        3,
        "E4112",
    );
}

#[test]
fn the_benchmark_runs_under_rules() {
    let line = "bench --with-rules --replicas 1 --groups 2 --duration 1s --warmup 0s --rate 20000 --batch 100";
    let output = output_of(&mut quorate(&Vec::from_iter(line.split(' '))));
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn the_benchmark_names_the_right_that_its_client_lacks() {
    let (_cluster, office, _) = node();
    let line =
        "bench --write-for-ever --duration 1s --warmup 0s --accounts 10 --rate 100 --batch 10";
    for (version, rights, cause) in [
        (
            1,
            r#"read = "*", pay = "*""#,
            "let the client open accounts",
        ),
        (2, r#"read = "*", open = "*""#, "let the client pay"),
        (3, r#"open = "*", pay = "*""#, "let the client read"),
    ] {
        office.put(version, &format!("[clients]\nlocal = {{ {rights} }}"));
        office.expect(line, 1, cause);
    }
}

#[test]
fn the_benchmark_of_sites_makes_small_and_large_payments() {
    let line = "bench sites --duration 1s --warmup 0s";
    let output = output_of(&mut quorate(&Vec::from_iter(line.split(' '))));
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        text.contains("100 small") && text.contains("10 large"),
        "{output:?}"
    );
}

#[test]
fn a_limited_client_posts_its_pending_transfer_without_naming_the_ledger() {
    let (_cluster, office, mut http) = node();
    office.put(1, "[clients]\nlocal = { read = [1], pay = [1] }");
    let pending = flagged(transfer(10, 1, 2, 5, 1), "pending");
    assert_eq!(http.pay(&[pending]), ["created"]);
    let post = flagged(
        json!({ "id": 11, "pending_id": 10, "amount": 5 }),
        "post_pending_transfer",
    );
    assert_eq!(http.pay(&[post]), ["created"]);
}
