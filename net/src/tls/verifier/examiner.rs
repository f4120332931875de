//! Connects the verifier to one handshake of rustls, and keeps its verdict for the connection.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use webpki::KeyUsage;

use crate::tls::certificate::Certificate;
use crate::tls::diagnosis::{Cause, Diagnosis};
use crate::tls::fault::Fault;
use crate::tls::name::Holder;
use crate::tls::trust::Chain;
use crate::tls::verifier::Verifier;

/// The verifier of one handshake, on either side.
#[derive(Debug)]
pub(in crate::tls) struct Examiner {
    verifier: Arc<Verifier>,
    verdict: Mutex<Option<Result<Chain, Diagnosis>>>,
    /// The names of the certificate authorities for clients, which are set only if a client certificate is optional.
    /// They are sent in the handshake, so that a client does not offer an unrelated certificate.
    hints: OnceLock<Vec<DistinguishedName>>,
}

impl Examiner {
    pub(in crate::tls) fn new(verifier: Arc<Verifier>) -> Examiner {
        let verdict = Mutex::default();
        Examiner {
            verifier,
            verdict,
            hints: OnceLock::new(),
        }
    }

    /// Makes the client certificate optional.
    pub(in crate::tls) fn make_optional(&self) {
        let roots = self.verifier.authorities.clients.anchors.iter();
        self.hints.get_or_init(|| {
            roots
                .map(|root| DistinguishedName::in_sequence(&root.subject))
                .collect()
        });
    }

    /// Takes the verdict on the other side's certificate, if that side has shown one.
    pub(in crate::tls) fn take_verdict(&self) -> Option<Result<Chain, Diagnosis>> {
        let verdict = self.verdict.lock();
        verdict.unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Keeps a verdict, and returns it in the form that rustls needs.
    fn keep(&self, verdict: Result<Chain, Diagnosis>) -> Result<(), Error> {
        let result = verdict.as_ref().map(drop).map_err(|diagnosis| {
            self.verifier.trust.note(*diagnosis);
            diagnosis.alert()
        });
        *self.verdict.lock().unwrap_or_else(PoisonError::into_inner) = Some(verdict);
        result
    }

    fn check_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.verifier.algorithms;
        let checked = verify_tls13_signature(message, certificate, signed, algorithms);
        if let Err(Error::InvalidCertificate(error)) = &checked {
            let cause = match error {
                CertificateError::BadSignature => Cause::KeyNotHeld,
                _ => Cause::Algorithm,
            };
            self.keep(Err(cause.of(Certificate::read(certificate)?.name.holder)))?;
        }
        checked
    }
}

impl ClientCertVerifier for Examiner {
    fn client_auth_mandatory(&self) -> bool {
        self.hints.get().is_none()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.hints.get().map_or(&[], Vec::as_slice)
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let (now, usage) = (now.as_secs(), KeyUsage::client_auth());
        self.keep(self.verifier.judge(certificate, intermediates, now, usage))?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.verifier.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.algorithms.supported_schemes()
    }
}

/// A region accepts only a region's certificate from the server, and every other holder accepts only a
/// node's.
impl ServerCertVerifier for Examiner {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _address: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (now, usage) = (now.as_secs(), KeyUsage::server_auth());
        let is_region = |holder| matches!(holder, Holder::Region(_));
        let verdict = self.verifier.judge(certificate, intermediates, now, usage);
        self.keep(verdict.and_then(|chain| {
            let holder = chain.certificate.name.holder;
            match holder.listens() && is_region(holder) == is_region(self.verifier.own.holder) {
                true => Ok(chain),
                false => Err(Fault::NotANode(holder).into()),
            }
        }))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.verifier.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.algorithms.supported_schemes()
    }
}
