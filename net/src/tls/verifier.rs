//! Verifies the other side's certificate, by the same rules on the client and the server.
//!
//! The role in the certificate's name decides which authority must have signed it. A chain to any
//! other authority is invalid.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use webpki::{EndEntityCert, KeyUsage};

use crate::tls::certificate::{Certificate, name_in, serial_of};
use crate::tls::fault::Fault;
use crate::tls::name::{Holder, Name};
use crate::tls::revoked::Revocations;

/// The authorities that this end trusts.
#[derive(Debug)]
pub(super) struct Verifier {
    /// This side's own name. The other side must have the same domain and cluster.
    pub(super) own: Name,
    /// The authorities that sign the certificates of nodes and regions.
    pub(super) nodes: Vec<TrustAnchor<'static>>,
    /// The authorities that sign the certificates of clients, auditors and operators.
    pub(super) clients: Vec<TrustAnchor<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) revocations: Arc<Revocations>,
}

impl Verifier {
    fn judge(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
    ) -> Result<Holder, Fault> {
        let certificate = EndEntityCert::try_from(certificate).map_err(|_| Fault::Unreadable)?;
        let Name {
            domain,
            cluster,
            holder,
        } = name_in(&certificate)?;
        if domain != self.own.domain {
            return Err(Fault::OtherDomain(holder));
        }
        if cluster != self.own.cluster {
            return Err(Fault::OtherCluster(holder, cluster));
        }
        let authorities = if holder.listens() {
            &self.nodes
        } else {
            &self.clients
        };
        let verdict = certificate.verify_for_usage(
            self.algorithms.all,
            authorities,
            intermediates,
            now,
            usage,
            None,
            None,
        );
        match verdict {
            Ok(_) => self.revocations.check(holder, &serial_of(&certificate)),
            Err(error) => Err(fault(&error, holder)),
        }
    }

    /// Checks that other members of the cluster would accept this process's certificate, regardless
    /// of its dates.
    pub(super) fn check_own(
        &self,
        chain: &[CertificateDer<'_>],
        certificate: &Certificate,
    ) -> Result<(), Fault> {
        let listens = certificate.name.holder.listens();
        // A process that only connects may lack the authority of its own certificate, and then
        // cannot check it.
        if !listens && self.clients.is_empty() {
            return Ok(());
        }
        let while_valid = UnixTime::since_unix_epoch(Duration::from_secs(certificate.until));
        let verdict = |usage| self.judge(&chain[0], &chain[1..], while_valid, usage);
        verdict(KeyUsage::client_auth())?;
        if listens {
            verdict(KeyUsage::server_auth())?;
        }
        Ok(())
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn fault(error: &webpki::Error, holder: Holder) -> Fault {
    match error {
        webpki::Error::CertExpired { not_after, .. } => Fault::Expired(holder, not_after.as_secs()),
        webpki::Error::CertNotValidYet { not_before, .. } => {
            Fault::NotYetValid(holder, not_before.as_secs())
        }
        webpki::Error::UnknownIssuer => Fault::UnknownAuthority(holder),
        webpki::Error::RequiredEkuNotFoundContext(_)
        | webpki::Error::EmptyEkuExtension
        | webpki::Error::CaUsedAsEndEntity => Fault::WrongUse(holder),
        // The issuer has the name of a trusted authority, but a different key.
        webpki::Error::InvalidSignatureForPublicKey => Fault::UnknownAuthority(holder),
        _ => Fault::Unproven(holder),
    }
}

/// The verifier that a listener applies to the certificate of the side that connects.
#[derive(Debug)]
pub(super) struct OfClients(pub(super) Arc<Verifier>);

impl ClientCertVerifier for OfClients {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let usage = KeyUsage::client_auth();
        self.0.judge(certificate, intermediates, now, usage)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.0.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.0.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.schemes()
    }
}

/// The verifier that the connecting side applies to the listener's certificate. A region must reach
/// a region, and every other holder must reach a node.
#[derive(Debug)]
pub(super) struct OfNodes(pub(super) Arc<Verifier>);

impl ServerCertVerifier for OfNodes {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _address: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let usage = KeyUsage::server_auth();
        let holder = self.0.judge(certificate, intermediates, now, usage)?;
        let is_region = |holder| matches!(holder, Holder::Region(_));
        if !holder.listens() || is_region(holder) != is_region(self.0.own.holder) {
            return Err(Fault::NotANode(holder).into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.0.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.0.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.schemes()
    }
}
