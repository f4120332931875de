//! Decides whether an open connection may stay open, by checking that its certificate is still
//! trusted.
//!
//! A connection ends when the other side's certificate is revoked, when a certificate of its chain
//! expires, or when its root is no longer trusted.
//!
//! - The check before each read and write loads two atomic numbers. It takes a lock only after the
//!   revocation list or the authorities have changed.
//! - A connection remembers the root of its chain, so no signature is verified a second time.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use rustls::pki_types::{CertificateDer, TrustAnchor};

use crate::tls::certificate::{Certificate, Link, Parsed, Period};
use crate::tls::diagnosis::Diagnosis;
use crate::tls::fault::{Date, Fault};
use crate::tls::name::Holder;
use crate::tls::revoked::Revoked;

/// The maximum number of diagnoses that wait to be logged. Further ones are dropped.
const DIAGNOSES_MAX: usize = 8;

/// The root authorities in one file. Its three lists have one element for each certificate.
#[derive(Debug, Default)]
pub(super) struct Roots {
    pub(super) anchors: Vec<TrustAnchor<'static>>,
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// The period of each root, and whether its key usage allows it to sign certificates.
    terms: Vec<(Period, bool)>,
}

impl Roots {
    /// Returns the roots, or `None` if one of the certificates cannot be parsed.
    pub(super) fn new(certificates: Vec<CertificateDer<'static>>) -> Option<Roots> {
        let (mut anchors, mut terms) = (Vec::new(), Vec::new());
        for der in &certificates {
            anchors.push(webpki::anchor_from_trusted_cert(der).ok()?.to_owned());
            let parsed = Parsed::new(der)?;
            terms.push((parsed.period(Link::Root), parsed.may_certify()));
        }
        Some(Roots {
            anchors,
            certificates,
            terms,
        })
    }

    /// Returns the validity periods of the root certificates that match this trust anchor and may sign certificates.
    /// There are several if a root was renewed with the same key.
    pub(super) fn periods_of(&self, anchor: &TrustAnchor<'_>) -> Vec<Period> {
        let all = self.anchors.iter().zip(&self.terms);
        let fitting = all.filter(|(known, (_, may_certify))| *known == anchor && *may_certify);
        fitting.map(|(_, (period, _))| *period).collect()
    }

    pub(super) fn periods(&self) -> impl Iterator<Item = Period> {
        self.terms.iter().map(|(period, _)| *period)
    }
}

/// The roots for both kinds of holders.
#[derive(Debug, Default)]
pub(super) struct Authorities {
    /// The roots of nodes and regions.
    pub(super) nodes: Roots,
    /// The roots of clients, auditors and operators.
    pub(super) clients: Roots,
}

impl Authorities {
    pub(super) fn of(&self, holder: Holder) -> &Roots {
        match holder.listens() {
            true => &self.nodes,
            false => &self.clients,
        }
    }
}

/// The revocation list, the authorities and the time, which all connections of a process share.
#[derive(Debug, Default)]
pub(super) struct Trust {
    /// A number that increases with every change of `revoked` or `authorities`.
    version: AtomicU64,
    /// The time in seconds since the Unix epoch, as the process has last set it.
    now: AtomicU64,
    revoked: RwLock<Revoked>,
    authorities: RwLock<Arc<Authorities>>,
    diagnoses: Mutex<Vec<Diagnosis>>,
}

impl Trust {
    pub(super) fn revoke(&self, more: Revoked) {
        let mut list = self.revoked.write().unwrap_or_else(PoisonError::into_inner);
        if list.add(more) {
            self.version.fetch_add(1, Ordering::Release);
        }
    }

    pub(super) fn revocation_list(&self) -> Revoked {
        let list = self.revoked.read().unwrap_or_else(PoisonError::into_inner);
        list.clone()
    }

    pub(super) fn set_authorities(&self, new: Arc<Authorities>) {
        let authorities = self.authorities.write();
        *authorities.unwrap_or_else(PoisonError::into_inner) = new;
        self.version.fetch_add(1, Ordering::Release);
    }

    pub(super) fn set_time(&self, now: u64) {
        self.now.store(now, Ordering::Relaxed);
    }

    /// Returns the version and the time. No certificate becomes invalid while both stay the same.
    pub(super) fn state(&self) -> (u64, u64) {
        let version = self.version.load(Ordering::Acquire);
        (version, self.now.load(Ordering::Relaxed))
    }

    pub(super) fn revoked(&self) -> usize {
        let list = self.revoked.read().unwrap_or_else(PoisonError::into_inner);
        list.len()
    }

    /// Fails if this certificate is revoked.
    pub(super) fn check_serial(&self, holder: Holder, serial: &str) -> Result<(), Fault> {
        let list = self.revoked.read().unwrap_or_else(PoisonError::into_inner);
        match list.holds(holder, serial) {
            true => Err(Fault::Revoked(holder)),
            false => Ok(()),
        }
    }

    /// Returns when this root expires, or `None` if it is not trusted for this holder.
    fn end_of_root(&self, holder: Holder, root: &TrustAnchor<'_>) -> Option<u64> {
        let authorities = self.authorities.read();
        let authorities = authorities.unwrap_or_else(PoisonError::into_inner);
        let periods = authorities.of(holder).periods_of(root);
        periods.iter().map(|period| period.until).max()
    }

    /// Keeps a diagnosis for the log, if it has a more exact cause than its `Fault` gives.
    pub(super) fn note(&self, diagnosis: Diagnosis) {
        if diagnosis.cause.is_some() {
            let kept = self.diagnoses.lock();
            let mut kept = kept.unwrap_or_else(PoisonError::into_inner);
            if kept.len() < DIAGNOSES_MAX && !kept.contains(&diagnosis) {
                kept.push(diagnosis);
            }
        }
    }

    pub(super) fn take_diagnoses(&self) -> Vec<Diagnosis> {
        let kept = self.diagnoses.lock();
        std::mem::take(&mut *kept.unwrap_or_else(PoisonError::into_inner))
    }
}

/// A certificate whose chain has been verified.
#[derive(Debug)]
pub(super) struct Chain {
    pub(super) certificate: Certificate,
    pub(super) root: TrustAnchor<'static>,
    /// The periods of the leaf, the intermediate certificates and the root.
    pub(super) periods: Vec<Period>,
}

/// The other side's verified certificate on an open connection, with the state for rechecking it.
#[derive(Debug)]
pub(super) struct Belief {
    pub(super) holder: Holder,
    serial: String,
    root: TrustAnchor<'static>,
    /// The earliest expiry among the certificates that the other side has presented.
    shown_until: u64,
    /// The `Trust::version` at the last full check, and the root's expiry time as of that check. The value is initially
    /// `None`, because revocations or authorities may have changed during the handshake.
    checked: Option<(u64, u64)>,
}

impl Belief {
    pub(super) fn new(chain: Chain) -> Belief {
        let shown = chain.periods.iter().filter(|one| one.link != Link::Root);
        Belief {
            holder: chain.certificate.name.holder,
            serial: chain.certificate.serial,
            root: chain.root,
            shown_until: shown.map(|period| period.until).min().unwrap_or(0),
            checked: None,
        }
    }

    /// Fails if the certificate is no longer trusted.
    ///
    /// Only a revocation is a `Fault`. The other reasons are routine, because the other side has
    /// usually been given a new certificate, which it shows when it connects again.
    pub(super) fn check(&mut self, trust: &Trust) -> io::Result<()> {
        let (holder, (version, now)) = (self.holder, trust.state());
        let aborted = |what: &str| {
            let text = format!("the certificate that {holder} showed on this connection {what}");
            io::Error::new(io::ErrorKind::ConnectionAborted, text)
        };
        let root_until = match self.checked {
            Some((checked, until)) if checked == version => until,
            _ => {
                trust.check_serial(holder, &self.serial)?;
                let until = trust.end_of_root(holder, &self.root);
                let until =
                    until.ok_or_else(|| aborted("is from an authority that was removed"))?;
                self.checked = Some((version, until));
                until
            }
        };
        let until = self.shown_until.min(root_until);
        match now > until {
            true => Err(aborted(&format!("was valid only until {}", Date(until)))),
            false => Ok(()),
        }
    }
}
