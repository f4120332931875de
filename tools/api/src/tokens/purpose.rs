//! Distinguishes an access token from the other tokens that an identity provider signs with the same keys (RFC
//! 8725, section 3.12).

use serde_json::Value;

use crate::problem::quoted;

/// The claims in which Keycloak and Cognito name a token's purpose, with their values for an access token.
const STATED: [(&str, &str); 2] = [("typ", "bearer"), ("token_use", "access")];
/// The claims that OpenID Connect defines only for an ID token.
const OF_ID_TOKENS: [&str; 4] = ["nonce", "at_hash", "c_hash", "s_hash"];

/// Fails unless the token is a bearer access token, judging by the `typ` in its header and by its claims.
pub(super) fn check(media_type: Option<&str>, claims: &Value) -> Result<(), String> {
    let other = |sign: String| {
        Err(format!(
            "{sign}, so it is no access token; send the access token"
        ))
    };
    if claims.get("cnf").is_some() {
        return Err("the token is bound to a key by its claim `cnf`, which the API cannot check; ask for a bearer token".to_owned());
    }
    if claims.get("events").is_some() {
        return other("the token has the claim `events` of a logout token".to_owned());
    }
    let media_type = media_type.unwrap_or("jwt").to_ascii_lowercase();
    let mut is_stated = match media_type.trim_start_matches("application/") {
        "at+jwt" => true,
        "jwt" | "jose" => false,
        _ => return other(format!("the token's type is {}", quoted(&media_type))),
    };
    for (name, access) in STATED {
        match claims[name].as_str() {
            Some(value) if value.eq_ignore_ascii_case(access) => is_stated = true,
            Some(value) => return other(format!("the token's `{name}` is {}", quoted(value))),
            None => {}
        }
    }
    // Some providers copy the nonce into a token that they state to be an access token.
    match OF_ID_TOKENS.iter().find(|name| claims.get(name).is_some()) {
        Some(name) if !is_stated => {
            other(format!("the token has the claim `{name}` of an ID token"))
        }
        _ => Ok(()),
    }
}

#[test]
fn only_an_access_token_for_any_bearer_passes() {
    use serde_json::json;
    for (media_type, claims, passes) in [
        (None, json!({}), true),
        (Some("JWT"), json!({ "typ": "Bearer", "nonce": "n" }), true),
        (Some("application/at+JWT"), json!({ "nonce": "n" }), true),
        (None, json!({ "token_use": "access" }), true),
        (None, json!({ "token_use": "id" }), false),
        (Some("JWT"), json!({ "typ": "ID" }), false),
        (Some("JWT"), json!({ "typ": "Refresh" }), false),
        (Some("JWT"), json!({ "nonce": "n" }), false),
        (None, json!({ "at_hash": "h" }), false),
        (Some("logout+jwt"), json!({}), false),
        (None, json!({ "events": {} }), false),
        (Some("at+jwt"), json!({ "cnf": { "jkt": "k" } }), false),
    ] {
        let result = check(media_type, &claims);
        assert_eq!(result.is_ok(), passes, "{media_type:?} {claims}");
    }
}
