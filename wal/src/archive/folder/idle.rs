//! Waits until a processor has nothing else to do: a thread that runs only then says so.
//!
//! - The work itself is not given that policy: without privileges a thread cannot leave it when the work becomes urgent.
//! - Where the system refuses the policy, nobody waits.
#![expect(unsafe_code, reason = "attributes of a thread have no safe call")]

use std::io;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

/// The longest wait. Steps of half a millisecond so get a tenth of a processor in any case.
const WAIT_MAX: Duration = Duration::from_millis(5);

/// Its thread ends with it.
pub(super) struct Idle {
    asks: SyncSender<()>,
    answers: Receiver<()>,
}

impl Idle {
    pub(super) fn start() -> io::Result<Self> {
        let ((asks, asked), (answer, answers)) = (sync_channel(1), sync_channel(1));
        thread::Builder::new()
            .name("idle".to_owned())
            .spawn(move || {
                run_when_idle();
                for () in asked {
                    // An answer that nobody took yet says the same.
                    let _ = answer.try_send(());
                }
            })?;
        Ok(Self { asks, answers })
    }

    pub(super) fn wait(&self) {
        // An answer that came too late says nothing of the present; a question that waits is as good as a new one.
        let _ = self.answers.try_recv();
        let _ = self.asks.try_send(());
        let _ = self.answers.recv_timeout(WAIT_MAX);
    }
}

fn run_when_idle() {
    #[cfg(target_os = "linux")]
    {
        // SAFETY: a structure of integers, for which zeros are values.
        let mut wanted: libc::sched_attr = unsafe { std::mem::zeroed() };
        wanted.size = size_of::<libc::sched_attr>() as u32;
        wanted.sched_policy = libc::SCHED_IDLE.cast_unsigned();
        // SAFETY: thread 0 is the calling one; the kernel reads as many bytes as the size field says, all of them initialised.
        let _ = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const wanted, 0) };
    }
}

#[cfg(all(test, target_os = "linux"))]
#[test]
fn the_thread_gets_its_policy() {
    let policy = thread::spawn(|| {
        run_when_idle();
        let stat = std::fs::read_to_string("/proc/thread-self/stat").expect("Linux tells");
        let (_, fields) = stat.rsplit_once(") ").expect("behind the name");
        // Field 41; these begin with the third.
        fields.split(' ').nth(38).map(str::to_owned)
    });
    assert_eq!(
        policy.join().expect("it ends"),
        Some(libc::SCHED_IDLE.to_string())
    );
}
