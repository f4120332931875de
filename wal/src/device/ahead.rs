//! Waits for the read-ahead operations that recovery starts, on any device that supports them.

use crate::device::{Completion, Device, DeviceError, Operation};

/// A device that reads ahead while the caller processes earlier bytes.
pub(crate) trait Ahead: Device {
    /// Returns whether any operation is in flight.
    fn has_begun(&self) -> bool;
}

/// Waits for the next read to complete. Returns `None` if no read is in flight.
pub(crate) fn take<D: Ahead>(
    device: &mut D,
    landed: impl Fn(&mut D) -> &mut Vec<Completion>,
) -> Option<(Operation, Result<(), DeviceError>)> {
    loop {
        while let Some(completion) = landed(device).pop() {
            if let Completion::Read(operation, result) = completion {
                return Some((operation, result));
            }
        }
        if !device.has_begun() {
            return None;
        }
        device.wait();
        let mut completions = std::mem::take(landed(device));
        device.poll(0, &mut completions);
        *landed(device) = completions;
    }
}
