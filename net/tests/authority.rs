//! Certificate authorities for tests, which issue valid certificates and deliberately invalid ones.

use std::sync::Arc;
use std::time::Duration;

use net::tls::credentials::{Credentials, Files};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, SanType, date_time_ymd,
};

use crate::world::CLUSTER;

pub(crate) struct Authority {
    certificate: Certificate,
    issuer: Issuer<'static, KeyPair>,
}

/// The contents of a certificate to issue.
pub(crate) struct Wish {
    pub(crate) uris: Vec<String>,
    /// The years in which the certificate's validity begins and ends.
    pub(crate) years: (i32, i32),
    pub(crate) uses: Vec<ExtendedKeyUsagePurpose>,
}

impl Wish {
    /// Returns the contents of a valid certificate for a holder in the tests' cluster, such as
    /// `node/3`.
    pub(crate) fn holder(holder: &str) -> Wish {
        Wish {
            uris: vec![format!("spiffe://bank.example/quorate/{CLUSTER}/{holder}")],
            years: (2020, 2500),
            uses: vec![
                ExtendedKeyUsagePurpose::ClientAuth,
                ExtendedKeyUsagePurpose::ServerAuth,
            ],
        }
    }
}

impl Authority {
    pub(crate) fn new(name: &str) -> Authority {
        Authority::with(name, None, |_| ())
    }

    /// Creates an authority that `parent` signs, or a root if there is no parent. The closure modifies the new
    /// authority's certificate before signing.
    pub(crate) fn with(
        name: &str,
        parent: Option<&Authority>,
        change: fn(&mut CertificateParams),
    ) -> Authority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        change(&mut params);
        let certificate = match parent {
            Some(parent) => params.signed_by(&key, &parent.issuer),
            None => params.self_signed(&key),
        };
        Authority {
            certificate: certificate.expect("a certificate"),
            issuer: Issuer::new(params, key),
        }
    }

    pub(crate) fn pem(&self) -> Vec<u8> {
        self.certificate.pem().into_bytes()
    }

    /// Issues a certificate, and returns it with its private key, both in PEM format.
    pub(crate) fn sign(&self, wish: &Wish) -> (Vec<u8>, Vec<u8>) {
        self.sign_with(wish, |_| ())
    }

    /// Acts as `sign`, but lets the closure modify the certificate first.
    pub(crate) fn sign_with(
        &self,
        wish: &Wish,
        change: fn(&mut CertificateParams),
    ) -> (Vec<u8>, Vec<u8>) {
        let mut params = CertificateParams::default();
        let uri = |uri: &String| SanType::URI(uri.as_str().try_into().expect("ASCII"));
        params.subject_alt_names = wish.uris.iter().map(uri).collect();
        params.extended_key_usages = wish.uses.clone();
        params.not_before = date_time_ymd(wish.years.0, 1, 1);
        params.not_after = date_time_ymd(wish.years.1, 1, 1) + Duration::from_secs(1);
        change(&mut params);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        (
            certificate.pem().into_bytes(),
            key.serialize_pem().into_bytes(),
        )
    }
}

pub(crate) struct Authorities {
    pub(crate) nodes: Authority,
    pub(crate) clients: Authority,
}

impl Authorities {
    pub(crate) fn new() -> Authorities {
        Authorities {
            nodes: Authority::new("nodes"),
            clients: Authority::new("clients"),
        }
    }

    /// Returns valid TLS files for `holder`, with a new certificate.
    pub(crate) fn files(&self, holder: &str) -> Files {
        let authority = match holder.starts_with("node/") {
            true => &self.nodes,
            false => &self.clients,
        };
        let (certificate, key) = authority.sign(&Wish::holder(holder));
        Files {
            certificate,
            key,
            nodes: self.nodes.pem(),
            clients: self.clients.pem(),
            revoked: None,
        }
    }

    pub(crate) fn credentials(&self, holder: &str) -> Arc<Credentials> {
        Arc::new(Credentials::new(&self.files(holder)).expect("good files"))
    }
}
