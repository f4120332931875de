//! Reads public keys (RFC 7517) and signed tokens (RFC 7515), and checks the signatures with `ring`.
//!
//! - The key decides which algorithms can apply, so a token cannot choose a weaker kind.
//! - A token's claims can be read only through a key that has signed them.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{
    self as schemes, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde::Deserialize;
use serde_json::Value;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct PublicKey {
    id: Option<String>,
    /// The only algorithm for which the key may be used.
    algorithm: Option<String>,
    numbers: Numbers,
}

#[derive(Clone, PartialEq, Eq)]
enum Numbers {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// A point of an elliptic curve, with the one algorithm that uses this curve.
    Point {
        algorithm: &'static str,
        bytes: Vec<u8>,
    },
}

/// A token in the compact form, whose signature has not been checked.
pub(super) struct Signed<'a> {
    header: Header,
    /// The encoded header and claims, which the signature covers.
    message: &'a str,
    claims: Vec<u8>,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    typ: Option<String>,
    crit: Option<Value>,
}

/// Returns the present name of an algorithm. RFC 9864 has renamed `EdDSA`, and providers use both names.
fn present_name(algorithm: &str) -> &str {
    match algorithm {
        "EdDSA" => "Ed25519",
        other => other,
    }
}

impl PublicKey {
    /// Returns `None` unless this JSON Web Key is a public key for signatures, of a supported kind.
    pub(super) fn parse(key: &Value) -> Option<Self> {
        let text = |name: &str| key[name].as_str();
        // Some providers pad their base64.
        let number = |name| {
            let digits = text(name)?.trim_end_matches('=');
            URL_SAFE_NO_PAD.decode(digits).ok()
        };
        let point = |algorithm| {
            let bytes = [vec![4], number("x")?, number("y")?].concat();
            Some(Numbers::Point { algorithm, bytes })
        };
        let numbers = match (text("kty")?, text("crv")) {
            ("RSA", _) => Numbers::Rsa {
                // Some providers write the modulus as a signed number (RFC 7518, 6.3.1.1).
                modulus: Vec::from_iter(number("n")?.into_iter().skip_while(|byte| *byte == 0)),
                exponent: number("e")?,
            },
            ("EC", Some("P-256")) => point("ES256")?,
            ("EC", Some("P-384")) => point("ES384")?,
            ("OKP", Some("Ed25519")) => Numbers::Point {
                algorithm: "Ed25519",
                bytes: number("x")?,
            },
            _ => return None,
        };
        let signs = text("use").is_none_or(|purpose| purpose == "sig");
        let operations = key["key_ops"].as_array();
        let verifies = operations.is_none_or(|all| all.iter().any(|one| one == "verify"));
        (signs && verifies).then(|| Self {
            id: text("kid").map(str::to_owned),
            algorithm: text("alg").map(present_name).map(str::to_owned),
            numbers,
        })
    }

    fn has_signed(&self, token: &Signed<'_>) -> bool {
        let (named, message) = (present_name(&token.header.alg), token.message.as_bytes());
        let ids = self.id.as_ref().zip(token.header.kid.as_ref());
        if ids.is_some_and(|(own, other)| own != other)
            || self.algorithm.as_deref().is_some_and(|own| own != named)
        {
            return false;
        }
        let verdict = match &self.numbers {
            Numbers::Rsa { modulus, exponent } => {
                let scheme = match named {
                    "RS256" => &schemes::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &schemes::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &schemes::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &schemes::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &schemes::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &schemes::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                let (n, e) = (modulus, exponent);
                RsaPublicKeyComponents { n, e }.verify(scheme, message, &token.signature)
            }
            Numbers::Point { algorithm, bytes } => {
                let scheme: &dyn VerificationAlgorithm = match named {
                    _ if named != *algorithm => return false,
                    "ES256" => &schemes::ECDSA_P256_SHA256_FIXED,
                    "ES384" => &schemes::ECDSA_P384_SHA384_FIXED,
                    _ => &schemes::ED25519,
                };
                UnparsedPublicKey::new(scheme, bytes).verify(message, &token.signature)
            }
        };
        verdict.is_ok()
    }
}

impl<'a> Signed<'a> {
    /// Returns `None` unless the text has the form of a signed token. A token with critical extensions is refused too,
    /// because this parser supports no extensions.
    pub(super) fn parse(token: &'a str) -> Option<Self> {
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).ok();
        let (message, signature) = token.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        let header: Header = serde_json::from_slice(&decode(header)?).ok()?;
        if header.crit.is_some() || header.alg == "none" {
            return None;
        }
        Some(Self {
            header,
            message,
            claims: decode(claims)?,
            signature: decode(signature)?,
        })
    }

    pub(super) fn media_type(&self) -> Option<&str> {
        self.header.typ.as_deref()
    }

    /// Returns the claims if one of the keys has signed them. Claims that are not JSON count as no claims.
    pub(super) fn claims(&self, keys: &[PublicKey]) -> Option<Value> {
        let is_signed = keys.iter().any(|key| key.has_signed(self));
        is_signed.then(|| serde_json::from_slice(&self.claims).unwrap_or_default())
    }
}

/// The keys and tokens in `vectors.json` were generated with PyJWT.
#[test]
fn each_algorithm_verifies_under_each_of_its_names_and_no_changed_token_does() {
    let vectors: Value = serde_json::from_str(include_str!("vectors.json")).expect("it is JSON");
    let list = |name: &str| vectors[name].as_array().expect("a list");
    let keys = Vec::from_iter(list("keys").iter().filter_map(PublicKey::parse));
    let claims = |token: &str, keys: &[PublicKey]| Signed::parse(token)?.claims(keys);
    assert_eq!((keys.len(), list("valid").len()), (5, 12));
    for token in list("valid").iter().filter_map(Value::as_str) {
        assert_eq!(claims(token, &keys).expect(token)["sub"], "shop");
        let changed = token.replace("eyJzdWIiOiJzaG9wIn0", "eyJzdWIiOiJzaG9xIn0");
        assert_eq!(claims(&changed, &keys), None, "{token}");
    }
    for (flaw, token) in vectors["invalid"].as_object().expect("a table") {
        assert_eq!(claims(token.as_str().expect(flaw), &keys), None, "{flaw}");
    }
}
