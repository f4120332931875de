//! Renders the Helm chart as a dependency of another chart, with the values that a team would write.

use std::fs;
use std::process::Command;

use crate::processes::outcome;

pub(super) const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/chart");
const PARENT: &str = "apiVersion: v2\nname: shop\nversion: 1.0.0
dependencies: [{ name: quorate, version: '*', condition: quorate.enabled }]";
const VALUES: &str = "quorate:
  enabled: true
  fullnameOverride: bank
  clusterDomain: corp.example
  cluster: 7
  secrets: { nodeTls: node }
  tigerbeetle: true
  image: { tag: 20270109, pullSecrets: [registry, { name: 17 }] }
  podLabels: { spot: false }
  podAnnotations: { budget: 12345678901 }
  nodeSelector: { ssd: true }
  tolerations: [{ key: ledger, value: true, tolerationSeconds: 0 }]
  http: { serviceAnnotations: { timeout: 60 } }
  monitoring: { prometheus: true, grafana: true, labels: { tier: 1 } }
  podSecurityContext: { fsGroup: '', supplementalGroups: [5] }
  extraVolumes: [{ name: key, csi: { driver: vault, volumeAttributes: { rotate: true } } }]
  extraVolumeMounts: [{ name: key, mountPath: /key }]";

#[test]
fn a_copy_of_the_chart_serves_as_a_dependency_and_renders_strings_as_strings() {
    if Command::new("helm").arg("version").output().is_err() {
        return crate::skipping::skip("helm", "the chart cannot be rendered");
    }
    let shop = tempfile::tempdir().expect("a temporary folder");
    let copy = shop.path().join("charts/quorate");
    fs::create_dir(shop.path().join("charts")).expect("a folder");
    fs::write(shop.path().join("Chart.yaml"), PARENT).expect("a file");
    fs::write(shop.path().join("values.yaml"), VALUES).expect("a file");
    let copied = outcome(Command::new("cp").args(["-RP", CHART]).arg(copy));
    assert_eq!(copied.0, Some(0), "{}", copied.1);
    let render = |values: &str| {
        let flags = ["template", "shop", ".", "--namespace=eu", "--set", values];
        outcome(Command::new("helm").args(flags).current_dir(shop.path()))
    };
    let (code, rendered) = render("quorate.groups=1");
    assert_eq!(code, Some(0), "{rendered}");
    for expected in [
        "quorate:20270109",
        r#"spot: "false""#,
        r#"budget: "12345678901""#,
        r#"nodeSelector: {"ssd":"true"}"#,
        r#"[{"key":"ledger","tolerationSeconds":0,"value":"true"}]"#,
        r#"[{"name":"registry"},{"name":"17"}]"#,
        r#"{"timeout":"60"}"#,
        r#""tier":"1""#,
        r#""supplementalGroups":[5]"#,
        r#""volumeAttributes":{"rotate":"true"}"#,
        r#"{"mountPath":"/key","name":"key"}"#,
        "1=bank-0.bank.eu.svc.corp.example.:4000,",
        r#"admin = "[::]:9640""#,
        r#"http = "[::]:8400""#,
        r#"tigerbeetle = "[::]:3000""#,
        "alert: ",
        r#""panels""#,
    ] {
        assert!(rendered.contains(expected), "{expected}\n{rendered}");
    }
    assert!(!rendered.contains(r#""fsGroup""#) && !rendered.contains(r#""shop"#));
    assert!(!render("quorate.enabled=false").1.contains("StatefulSet"));
    let (code, printed) = render("quorate.extraVolumes[0].name=data");
    assert!(
        code != Some(0) && printed.contains("rename it"),
        "{printed}"
    );
}
