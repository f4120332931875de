//! Runs blocking calls to a file system on threads, and limits the calls that never return.
//!
//! A hung call to a network share cannot be interrupted, so its thread is left behind when its task is given up.
//! Further calls for the same object name are then refused for as long as the hang has already lasted. Once many calls
//! hang, this pause applies to all names. The number of abandoned threads thus grows only logarithmically with time.
//! Calls are still retried, so a remounted share is noticed even if the old calls hang for ever.

use std::io::{self, ErrorKind};
use std::sync::Mutex;
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::store::deadline::locked;

/// The number of calls that must hang, with none returning in between, before all calls pause.
const HUNG_IN_A_ROW: usize = 16;

/// The longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(3_600);

#[derive(Default)]
pub(super) struct Calls {
    /// The calls that were given up and have not returned, the oldest first.
    hung: Mutex<Vec<Hung>>,
}

struct Hung {
    name: String,
    began: Instant,
    given_up: Instant,
    /// True until another call returns in time.
    is_recent: bool,
    thread: AbortHandle,
}

/// A call that counts as hung if it is dropped before it has returned.
struct RunningCall<'a> {
    calls: &'a Calls,
    name: &'a str,
    began: Instant,
    thread: AbortHandle,
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        let mut hung = locked(&self.calls.hung);
        if self.thread.is_finished() {
            return hung.iter_mut().for_each(|call| call.is_recent = false);
        }
        // This cancels a call that still waits for a thread.
        self.thread.abort();
        hung.push(Hung {
            name: self.name.to_owned(),
            began: self.began,
            given_up: Instant::now(),
            is_recent: true,
            thread: self.thread.clone(),
        });
    }
}

impl Calls {
    /// Runs a call for the object with this name. Fails with `NotConnected` during a pause.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        name: &str,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let began = Instant::now();
        if let Some(lasted) = self.pauses(name, began) {
            let why = format!(
                "the file system has not answered for {} s, so the share probably hangs",
                lasted.as_secs()
            );
            return Err(io::Error::new(ErrorKind::NotConnected, why));
        }
        let thread = tokio::task::spawn_blocking(call);
        let _running = RunningCall {
            calls: self,
            name,
            began,
            thread: thread.abort_handle(),
        };
        thread.await?
    }

    /// If a call for this name must be refused during a pause, returns how long the earlier calls have hung.
    fn pauses(&self, name: &str, now: Instant) -> Option<Duration> {
        let mut hung = locked(&self.hung);
        hung.retain(|call| !call.thread.is_finished());
        let pause_for = |calls: Vec<&Hung>| {
            let (first, last) = (calls.first()?.began, calls.last()?.given_up);
            (now < last + PAUSE_MAX.min(last - first)).then(|| now - first)
        };
        let recent = Vec::from_iter(hung.iter().filter(|call| call.is_recent));
        let all = Some(recent).filter(|recent| recent.len() >= HUNG_IN_A_ROW);
        let same = Vec::from_iter(hung.iter().filter(|call| call.name == name));
        all.and_then(pause_for).or_else(|| pause_for(same))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;
    use crate::store::deadline::block_on;

    /// Starts a call that hangs until the returned sender is dropped, and stops waiting for that call.
    async fn hang(calls: &Calls, name: &str) -> Sender<()> {
        let ((release, released), (begun, has_begun)) =
            (channel(), tokio::sync::oneshot::channel());
        let call = calls.run(name, move || Ok((begun.send(()), released.recv())));
        let call = async { panic!("it hangs: {:?}", call.await) };
        futures_lite::future::or(call, has_begun).await.unwrap();
        release
    }

    fn pauses(calls: &Calls, name: &str) -> bool {
        let just_then = locked(&calls.hung).last().map(|call| call.began);
        calls.pauses(name, just_then.unwrap()).is_some()
    }

    #[test]
    fn a_file_that_hangs_pauses_only_its_own_calls_until_it_answers() {
        block_on(async {
            let calls = Calls::default();
            let release = hang(&calls, "a").await;
            assert!(pauses(&calls, "a") && !pauses(&calls, "b"));
            assert_eq!(calls.run("b", || Ok(7)).await.unwrap(), 7);
            drop(release);
            while !locked(&calls.hung)[0].thread.is_finished() {
                tokio::task::yield_now().await;
            }
            assert!(!pauses(&calls, "a"));
        });
    }

    #[test]
    fn a_share_that_hangs_for_ever_pauses_all_calls_and_is_tried_again() {
        block_on(async {
            let (calls, mut releases) = (Calls::default(), Vec::new());
            for nth in 0..HUNG_IN_A_ROW {
                releases.push(hang(&calls, &nth.to_string()).await);
            }
            assert!(pauses(&calls, "other"));
            assert_eq!(calls.pauses("0", Instant::now() + PAUSE_MAX), None);
            while calls.run("other", || Ok(())).await.is_err() {
                tokio::task::yield_now().await;
            }
            assert!(!pauses(&calls, "other"), "the share is back");
        });
    }
}
