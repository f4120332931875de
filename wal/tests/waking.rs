//! Tests that a thread waiting for an I/O completion is woken, whether the operation succeeded or failed.

use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use rustix::event::{EventfdFlags, Timespec, epoll, eventfd};
use tempfile::TempDir;
use wal::device::file::FileDevice;
use wal::device::uring::UringDevice;
use wal::device::{Completion, Operation};
use wal::{Device, DeviceError};

use crate::support::{SEGMENT_BYTES, UringDisk};

/// An edge-triggered epoll instance, in which the test sleeps as a core would while it waits for its device.
struct Owner(OwnedFd);

impl Owner {
    /// Creates the epoll, and returns it with the function by which other threads wake its owner.
    fn new() -> (Self, Arc<dyn Fn() + Send + Sync>) {
        let owner = Self(epoll::create(epoll::CreateFlags::CLOEXEC).expect("an epoll"));
        let counter = eventfd(0, EventfdFlags::CLOEXEC).expect("an eventfd");
        owner.watch(&counter);
        let waker = move || {
            rustix::io::write(&counter, &1_u64.to_ne_bytes()).expect("the counter has room");
        };
        (owner, Arc::new(waker))
    }

    fn watch(&self, source: impl AsFd) {
        let flags = epoll::EventFlags::IN | epoll::EventFlags::ET;
        epoll::add(&self.0, source, epoll::EventData::new_u64(0), flags).expect("it can be polled");
    }

    fn is_woken_within(&self, seconds: i64) -> bool {
        let timeout = Timespec {
            tv_sec: seconds,
            tv_nsec: 0,
        };
        loop {
            let mut events = [MaybeUninit::uninit(); 2];
            match epoll::wait(&self.0, &mut events, Some(&timeout)) {
                // The kernel interrupts the thread in order to post a completion.
                Err(rustix::io::Errno::INTR) => {}
                result => return !result.expect("polling works").0.is_empty(),
            }
        }
    }

    fn sleep(&self) {
        assert!(self.is_woken_within(15), "the device wakes its owner");
    }
}

fn every_completion_wakes<D: Device>(mut device: D, owner: &Owner) {
    device.create(0, 0);
    owner.sleep();
    let mut completions = Vec::new();
    device.poll(0, &mut completions);
    assert!(matches!(
        completions.pop(),
        Some(Completion::Created(0, Ok(())))
    ));
    let mut buffers = device.allocate(1, 4096);
    for (token, offset, fails) in [(1, 0, false), (2, 4096, false), (3, u64::MAX / 2, true)] {
        for is_write in [true, false] {
            let buffer = buffers.pop().expect("the buffer came back");
            let operation = Operation {
                token,
                slot: 0,
                offset,
                bytes: 4096,
                buffer,
            };
            let begun = if is_write {
                device.write(0, operation)
            } else {
                device.read(0, operation)
            };
            begun.expect("nothing is in flight");
            device.submit(0);
            owner.sleep();
            device.poll(0, &mut completions);
            assert!(!owner.is_woken_within(0), "a completion wakes once");
            let (Completion::Written(operation, result) | Completion::Read(operation, result)) =
                completions.pop().expect("one completion")
            else {
                panic!("nothing was created");
            };
            assert_eq!((operation.token, result.is_err()), (token, fails));
            buffers.push(operation.buffer);
        }
    }
    device.create(0, 9);
    owner.sleep();
}

#[test]
fn threads() {
    let folder = TempDir::new().expect("a temporary folder");
    let (owner, waker) = Owner::new();
    let device = FileDevice::open(folder.path(), SEGMENT_BYTES, 2, Some(waker));
    every_completion_wakes(device.expect("the device opens"), &owner);
}

#[test]
fn uring() {
    if UringDisk::new().is_none() {
        return;
    }
    let folder = TempDir::new().expect("a temporary folder");
    let (owner, waker) = Owner::new();
    let device = UringDevice::open(folder.path(), SEGMENT_BYTES, Some(waker));
    let device = device.expect("the device opens");
    owner.watch(&device);
    every_completion_wakes(device, &owner);
}

#[test]
fn a_device_may_be_dropped_with_operations_in_flight() {
    if UringDisk::new().is_none() {
        return;
    }
    let folder = TempDir::new().expect("a temporary folder");
    let mut device =
        UringDevice::open(folder.path(), SEGMENT_BYTES, None).expect("the device opens");
    device.create_now(0).expect("there is space");
    for (token, buffer) in device.allocate(8, 4096).into_iter().enumerate() {
        let operation = Operation {
            token: token as u64,
            slot: 0,
            offset: token as u64 * 4096,
            bytes: 4096,
            buffer,
        };
        device.write(0, operation).expect("there is room");
    }
    device.submit(0);
    drop(device);
    let again = UringDevice::open(folder.path(), SEGMENT_BYTES, None).err();
    assert_eq!(again, None::<DeviceError>);
}
