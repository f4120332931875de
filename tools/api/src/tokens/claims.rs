//! Checks the claims of a token whose signature is valid (RFC 7519), and finds its holder.
//!
//! A token that is not valid for this API gets 401. A valid token without a role gets 403, because a new token would
//! be no better.

use std::collections::BTreeSet;

use engine::Holder;
use rulebook::subjects;
use serde_json::Value;

use super::file::{Grant, ROLES};
use super::provider::Provider;
use crate::problem::{FORBIDDEN, Problem, UNAUTHORIZED, quoted};

pub(super) const EXPIRED: &str = "the token has expired; get a new one";
/// The seconds by which the provider's clock may differ from the node's.
const LEEWAY_SECONDS: u64 = 5;
const SECOND_NS: u64 = 1_000_000_000;

/// Returns what these claims grant. `now` counts nanoseconds since the Unix epoch.
pub(super) fn grant(provider: &Provider, claims: &Value, now: u64) -> Result<Grant, Problem> {
    let until = valid_until(claims, now).map_err(|cause| UNAUTHORIZED.because(cause))?;
    check_origin(provider, claims).map_err(|cause| UNAUTHORIZED.because(cause))?;
    holder(provider, claims).map(|holder| Grant { holder, until })
}

fn lacks(name: &str) -> String {
    format!("the token has no valid claim `{name}`")
}

fn valid_until(claims: &Value, now: u64) -> Result<u64, String> {
    let seconds = |name: &str| {
        let time = claims[name].as_f64().filter(|time| *time >= 0.0);
        time.map(|time| time as u64).ok_or_else(|| lacks(name))
    };
    let until = (seconds("exp")?.saturating_add(LEEWAY_SECONDS))
        .checked_mul(SECOND_NS)
        .ok_or("the token's claim `exp` must count seconds")?;
    if until <= now {
        return Err(EXPIRED.to_owned());
    }
    if !claims["nbf"].is_null() && seconds("nbf")? > now / SECOND_NS + LEEWAY_SECONDS {
        return Err("the token is not valid yet; check the clocks".to_owned());
    }
    Ok(until)
}

/// Returns the strings of a claim that is a list or one string.
fn strings(claim: &Value) -> impl Iterator<Item = &str> {
    let listed = claim.as_array().into_iter().flatten();
    listed.filter_map(Value::as_str).chain(claim.as_str())
}

/// Returns the words of a claim, which is either a list of strings or one space-separated string.
fn words(claim: &Value) -> Vec<&str> {
    match claim.as_str() {
        Some(text) => text.split(' ').collect(),
        None => strings(claim).collect(),
    }
}

/// Returns whether the claims are those of an access token of Amazon Cognito. Such a token has scopes of the form
/// `SERVER/NAME`, and has an audience only if the client asked for one.
fn is_of_cognito(claims: &Value) -> bool {
    claims["token_use"] == "access"
}

fn scope_of_server<'a>(scope: &'a str, server: &str) -> Option<&'a str> {
    let (own, name) = scope.rsplit_once('/')?;
    (own == server).then_some(name)
}

fn check_origin(provider: &Provider, claims: &Value) -> Result<(), String> {
    let (issuer, audience) = (provider.issuer.as_str(), provider.audience.as_str());
    if claims["iss"].as_str().ok_or_else(|| lacks("iss"))? != issuer {
        return Err(format!("the token is not from the issuer `{issuer}`"));
    }
    let is_meant = match &claims["aud"] {
        Value::Null if is_of_cognito(claims) => {
            let mut scopes = words(&claims["scope"]).into_iter();
            claims["client_id"] == audience
                || scopes.any(|scope| scope_of_server(scope, audience).is_some())
        }
        Value::Null => return Err(lacks("aud")),
        named => strings(named).any(|one| one == audience),
    };
    is_meant
        .then_some(())
        .ok_or_else(|| format!("the token is not for the audience `{audience}`"))
}

fn holder(provider: &Provider, claims: &Value) -> Result<Holder, Problem> {
    let claim = |name: &str| {
        let found = claims.get(name).or_else(|| claims.pointer(name));
        found.unwrap_or(&Value::Null)
    };
    let name_claim = provider.name_claim.as_deref().unwrap_or("sub");
    let role_claim = provider.role_claim.as_deref().unwrap_or("scope");
    let nameless = || {
        UNAUTHORIZED.because(format!(
            "the token has no claim `{name_claim}` with a text; a nested claim is written as /outer/inner"
        ))
    };
    let subject = claim(name_claim).as_str().ok_or_else(nameless)?;
    if let Some(holder) = provider.listed_holder(subject) {
        return Ok(holder);
    }
    let roles = words(claim(role_claim)).into_iter().filter_map(|word| {
        let mut servers = ["quorate", provider.audience.as_str()].into_iter();
        let scoped = servers.find_map(|server| scope_of_server(word, server));
        (word.strip_prefix("quorate:")).or(scoped.filter(|_| is_of_cognito(claims)))
    });
    let roles = BTreeSet::from_iter(roles.filter(|role| ROLES.contains(role)));
    let [role] = Vec::from_iter(roles)[..] else {
        let start = match is_of_cognito(claims) && role_claim == "scope" {
            true => format!("{}/", provider.audience),
            false => "quorate:".to_owned(),
        };
        return Err(FORBIDDEN.because(format!(
            "the token's claim `{role_claim}` must have exactly one of {start}client, {start}auditor and {start}operator, or the file of tokens must list {} under [provider.holders]",
            quoted(subject)
        )));
    };
    subjects::holder(role, subject).ok_or_else(nameless)
}

#[test]
fn claims_grant_a_role_only_if_they_are_timely_and_meant_for_this_api() {
    use serde_json::json;
    let settings =
        "issuer = 'i'\naudience = 'a'\nkeys = 'k'\nholders = { 'x:y' = 'auditor/books' }";
    let provider: Provider = toml::from_str(settings).expect("it is valid");
    let cognito = |client: &str, scope: &str| json!({ "aud": null, "token_use": "access", "client_id": client, "scope": scope });
    for (changes, expected) in [
        (json!({}), "client/shop"),
        (json!({ "exp": 996.5, "nbf": 1005 }), "client/shop"),
        (json!({ "aud": ["b", "a"] }), "client/shop"),
        (json!({ "sub": "x:y", "scope": null }), "auditor/books"),
        (json!({ "exp": 995 }), "401 the token has expired"),
        (json!({ "exp": "2000" }), "401 the token has no valid claim"),
        (json!({ "exp": 1e15 }), "401 the token's claim `exp`"),
        (json!({ "nbf": 1006 }), "401 the token is not valid yet"),
        (json!({ "iss": "i/" }), "401 the token is not from"),
        (json!({ "aud": "b a" }), "401 the token is not for"),
        (json!({ "aud": null, "client_id": "a" }), "401"),
        (json!({ "sub": "" }), "401 the token has no claim `sub`"),
        (json!({ "scope": null }), "403"),
        (json!({ "scope": "quorate:node a/client" }), "403"),
        (json!({ "scope": "quorate:client quorate:auditor" }), "403"),
        (cognito("c", "b/operator a/client"), "client/shop"),
        (cognito("a", "quorate/auditor"), "auditor/shop"),
        (cognito("a", "b/client"), "403"),
        (cognito("c", "quorate/client a/b/client"), "401"),
    ] {
        let mut claims = json!({ "iss": "i", "aud": "a", "exp": 2000, "sub": "shop", "scope": "quorate:client" });
        for (name, value) in changes.as_object().expect("a table") {
            claims[name] = value.clone();
        }
        let found = match grant(&provider, &claims, 1000 * SECOND_NS) {
            Ok(grant) => grant.holder.to_string(),
            Err(problem) => format!("{} {}", problem.kind.status.as_u16(), problem.detail),
        };
        assert!(found.starts_with(expected), "{changes}: {found}");
    }
}
