//! Verifies the other side's certificate, by the same rules on the client and the server.
//!
//! The role in the certificate's name decides which authority must have signed it. A chain to any
//! other authority is invalid. webpki builds the chain and verifies its signatures. This file adds
//! the checks that webpki leaves out: key usage, and the dates of the root.

mod examiner;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, Error, KeyUsage, VerifiedPath};

use crate::tls::certificate::{Certificate, Link, Parsed, Period};
use crate::tls::diagnosis::{Cause, Diagnosis};
use crate::tls::fault::Fault;
use crate::tls::name::{Holder, Name};
use crate::tls::trust::{Authorities, Chain, Roots, Trust};
pub(super) use crate::tls::verifier::examiner::Examiner;

/// The settings by which this side verifies the other side's certificates.
#[derive(Debug)]
pub(super) struct Verifier {
    /// This side's own name. The other side must have the same domain and cluster.
    pub(super) own: Name,
    pub(super) authorities: Arc<Authorities>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) trust: Arc<Trust>,
}

impl Verifier {
    /// Verifies a certificate at the time `now`, in seconds since the Unix epoch.
    fn judge(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: u64,
        usage: KeyUsage,
    ) -> Result<Chain, Diagnosis> {
        let parsed = Parsed::new(leaf).ok_or(Fault::Unreadable)?;
        let certificate = parsed.certificate()?;
        let Name {
            cluster, holder, ..
        } = certificate.name;
        if certificate.name.domain != self.own.domain {
            return Err(Fault::OtherDomain(holder).into());
        }
        if cluster != self.own.cluster {
            return Err(Fault::OtherCluster(holder, cluster).into());
        }
        parsed.check_leaf().map_err(|cause| cause.of(holder))?;
        let (roots, period) = (self.authorities.of(holder), parsed.period(Link::Leaf));
        let explain = |error: Error| match error {
            Error::InvalidSignatureForPublicKey if has_weak_issuer(leaf, intermediates, roots) => {
                Cause::Algorithm.of(holder)
            }
            error => diagnose(&error, holder, period, now),
        };
        // The verdict on the last chain whose signatures were good.
        let verdict = Cell::new(None);
        let check = |path: &VerifiedPath<'_>| {
            let periods = check_authorities(path, roots, now);
            let is_good = periods.is_ok();
            verdict.set(Some(periods.map(|all| (path.anchor().to_owned(), all))));
            // Returning an error makes webpki look for another chain.
            is_good.then_some(()).ok_or(Error::UnknownIssuer)
        };
        let end_entity = EndEntityCert::try_from(leaf).map_err(explain)?;
        let verified = end_entity.verify_for_usage(
            self.algorithms.all,
            &roots.anchors,
            intermediates,
            UnixTime::since_unix_epoch(Duration::from_secs(now)),
            usage,
            None,
            Some(&check),
        );
        let Some(verdict) = verdict.take() else {
            return Err(explain(verified.err().unwrap_or(Error::UnknownIssuer)));
        };
        let (root, mut periods) = verdict.map_err(|cause| cause.of(holder))?;
        self.trust.check_serial(holder, &certificate.serial)?;
        periods.insert(0, period);
        Ok(Chain {
            certificate,
            root,
            periods,
        })
    }

    /// Checks that other members of the cluster would accept this process's certificate at some
    /// time, and returns the periods of its chain. `shown` begins with the leaf.
    pub(super) fn check_own(
        &self,
        shown: &[CertificateDer<'_>],
        certificate: &Certificate,
    ) -> Result<Vec<Period>, Diagnosis> {
        let holder = certificate.name.holder;
        let roots = self.authorities.of(holder);
        // A process that accepts no connections may not have the authority that signed its own certificate. It then
        // cannot check the chain.
        if roots.anchors.is_empty() {
            let parsed = Parsed::new(&shown[0]).ok_or(Fault::Unreadable)?;
            parsed.check_leaf().map_err(|cause| cause.of(holder))?;
            return Ok(vec![parsed.period(Link::Leaf)]);
        }
        let verify_at = |time| {
            let judge = |usage| self.judge(&shown[0], &shown[1..], time, usage);
            if holder.listens() {
                judge(KeyUsage::server_auth())?;
            }
            judge(KeyUsage::client_auth()).map(|chain| chain.periods)
        };
        let is_about_dates = |verdict: &Result<Vec<Period>, Diagnosis>| {
            let fault = verdict.as_ref().err().map(|diagnosis| diagnosis.fault);
            matches!(fault, Some(Fault::Expired(..) | Fault::NotYetValid(..)))
        };
        // A chain is valid until the first of its certificates expires, which need not be the leaf.
        // So try each expiry within the leaf's period, beginning with the latest.
        let intermediates = shown[1..].iter().filter_map(|der| Parsed::new(der));
        let periods = intermediates.map(|parsed| parsed.period(Link::Intermediate));
        let mut ends: Vec<u64> = (periods.chain(roots.periods()))
            .map(|period| period.until)
            .filter(|end| (certificate.since..certificate.until).contains(end))
            .collect();
        ends.sort_unstable();
        let mut verdict = verify_at(certificate.until);
        while is_about_dates(&verdict)
            && let Some(end) = ends.pop()
        {
            verdict = verify_at(end);
        }
        verdict
    }
}

/// Checks the key usage of a chain's authorities and the dates of its root, and returns the
/// authorities' periods.
fn check_authorities(
    path: &VerifiedPath<'_>,
    roots: &Roots,
    now: u64,
) -> Result<Vec<Period>, Cause> {
    let mut periods = Vec::new();
    for intermediate in path.intermediate_certificates() {
        let der = intermediate.der();
        let parsed = Parsed::new(&der).ok_or(Cause::Malformed)?;
        if !parsed.may_certify() {
            return Err(Cause::IssuerMayNotCertify);
        }
        periods.push(parsed.period(Link::Intermediate));
    }
    let of_root = roots.periods_of(path.anchor()).into_iter();
    let best = of_root.max_by_key(|root| (Cause::of_period(*root, now).is_none(), root.until));
    let root = best.ok_or(Cause::IssuerMayNotCertify)?;
    periods.push(root);
    Cause::of_period(root, now).map_or(Ok(periods), Err)
}

/// Returns whether one of the shown certificates names an issuer whose key is too short. webpki
/// reports such a key like a forged signature.
fn has_weak_issuer(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &Roots,
) -> bool {
    let shown = std::iter::once(&leaf[..]).chain(intermediates.iter().map(|der| &der[..]));
    // No valid chain has more than 8 certificates. The limit bounds the work that a peer can cause.
    let shown: Vec<Parsed<'_>> = shown.take(8).filter_map(Parsed::new).collect();
    let is_weak = |issuer: &Parsed<'_>| shown.iter().any(|one| issuer.is_weak_issuer_of(one));
    let mut roots = roots.certificates.iter().filter_map(|der| Parsed::new(der));
    shown.iter().any(is_weak) || roots.any(|root| is_weak(&root))
}

/// Translates an error of webpki for the certificate of `holder`, whose own period is `leaf`.
fn diagnose(error: &Error, holder: Holder, leaf: Period, now: u64) -> Diagnosis {
    let cause = match error {
        Error::CertExpired { .. } if now > leaf.until => {
            return Fault::Expired(holder, leaf.until).into();
        }
        Error::CertNotValidYet { .. } if now < leaf.since => {
            return Fault::NotYetValid(holder, leaf.since).into();
        }
        // `InvalidSignatureForPublicKey` means that the issuer has the name of a trusted authority but
        // a different key.
        Error::UnknownIssuer | Error::InvalidSignatureForPublicKey => {
            return Fault::UnknownAuthority(holder).into();
        }
        Error::RequiredEkuNotFoundContext(_) | Error::EmptyEkuExtension => {
            return Fault::WrongUse(holder).into();
        }
        Error::CertExpired { not_after, .. } => {
            Cause::AuthorityEnded(Link::Intermediate, not_after.as_secs())
        }
        Error::CertNotValidYet { not_before, .. } => {
            Cause::AuthorityBegins(Link::Intermediate, not_before.as_secs())
        }
        Error::EndEntityUsedAsCa => Cause::IssuerMayNotCertify,
        Error::UnsupportedSignatureAlgorithmContext(_)
        | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => Cause::Algorithm,
        Error::NameConstraintViolation
        | Error::MalformedNameConstraint
        | Error::UnsupportedNameType
        | Error::MaximumNameConstraintComparisonsExceeded => Cause::NameConstraints,
        Error::PathLenConstraintViolated
        | Error::MaximumPathDepthExceeded
        | Error::MaximumPathBuildCallsExceeded
        | Error::MaximumSignatureChecksExceeded => Cause::ChainTooLong,
        Error::UnsupportedCriticalExtension => Cause::CriticalExtension,
        _ => Cause::Malformed,
    };
    cause.of(holder)
}
