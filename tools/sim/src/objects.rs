//! The state machine of the workloads `register`, `append` and `set`, which maps keys to lists of
//! numbers.
//!
//! ```text
//! request       u64 id | u64 key | u64 value | u64 from
//! read reply    the numbers at the key, 8 bytes each
//! write reply   u64 1 if the write took effect, 0 if a compare-and-set did not match
//! ```
//!
//! - A read is answered from the key alone. The read's field `from` is 1 if the object is a register.
//! - The id is an idempotency key: a repeated write gets its original answer.
//! - All integers are little-endian.

use std::collections::BTreeMap;

use machine::state_machine::{Admission, Command, Refusal};
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// The operation that reads the numbers at a key.
pub(crate) const READ: u8 = 200;
/// The operation that replaces the object by the value.
pub(crate) const WRITE: u8 = 201;
/// The operation that replaces the object by the value if it currently equals `from`
/// (compare-and-set).
pub(crate) const CAS: u8 = 202;
/// The operation that appends the value to a list.
pub(crate) const APPEND: u8 = 203;
/// The operation that inserts the value into a sorted set.
pub(crate) const ADD: u8 = 204;

/// The value of `from` that marks a read as that of a register.
pub(crate) const REGISTER: u64 = 1;

const REQUEST_BYTES: usize = 32;

/// The body of a request to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wish {
    /// The idempotency key.
    pub id: u64,
    /// The key of the object.
    pub key: u64,
    /// The value to write.
    pub value: u64,
    /// The expected current value, for [`CAS`].
    pub from: u64,
}

impl Wish {
    #[must_use]
    pub(crate) fn encode(self) -> [u8; REQUEST_BYTES] {
        let mut bytes = [0; REQUEST_BYTES];
        let numbers = [self.id, self.key, self.value, self.from];
        for (into, number) in bytes.as_chunks_mut().0.iter_mut().zip(numbers) {
            *into = number.to_le_bytes();
        }
        bytes
    }

    /// Decodes a request. Returns `None` if the length is wrong.
    #[must_use]
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let [id, key, value, from] = numbers(bytes)?.try_into().ok()?;
        Some(Self {
            id,
            key,
            value,
            from,
        })
    }
}

/// Decodes a list of 64-bit numbers. Returns `None` if the length is not a multiple of 8.
#[must_use]
pub(crate) fn numbers(bytes: &[u8]) -> Option<Vec<u64>> {
    let (numbers, rest) = bytes.as_chunks::<8>();
    rest.is_empty()
        .then(|| numbers.iter().copied().map(u64::from_le_bytes).collect())
}

/// Returns whether this operation goes through the log.
#[must_use]
pub(crate) const fn is_write(operation: u8) -> bool {
    matches!(operation, WRITE | CAS | APPEND | ADD)
}

/// Validates a request, and classifies it as a read or a write.
///
/// # Errors
/// Fails if the operation is unknown or the body is malformed.
pub(crate) fn admit(operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
    if Wish::decode(payload).is_none() {
        return Err(Refusal::MalformedBody);
    }
    match operation {
        READ => Ok(Admission::Read),
        _ if is_write(operation) => Ok(Admission::Write),
        _ => Err(Refusal::UnknownOperation),
    }
}

/// The objects of one replica.
#[derive(Clone, Debug, Default)]
pub struct Objects {
    objects: BTreeMap<u64, Vec<u64>>,
    /// The answer to each write, by its id.
    done: BTreeMap<u64, u64>,
    digest: u128,
}

impl Objects {
    pub(crate) fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        let Some(wish) = Wish::decode(command.payload) else {
            return;
        };
        let answer = match self.done.get(&wish.id) {
            Some(answer) => *answer,
            None => {
                let answer = self.carry_out(command.operation, wish);
                self.done.insert(wish.id, answer);
                answer
            }
        };
        let mut bytes = Vec::with_capacity(REQUEST_BYTES + 16);
        bytes.extend_from_slice(command.payload);
        bytes.extend(
            [answer, u64::from(command.operation)]
                .map(u64::to_le_bytes)
                .as_flattened(),
        );
        self.digest = self.digest.rotate_left(1) ^ xxh3_128_with_seed(&bytes, command.index.0);
        reply.extend_from_slice(&answer.to_le_bytes());
    }

    fn carry_out(&mut self, operation: u8, wish: Wish) -> u64 {
        let object = self.objects.entry(wish.key).or_default();
        match operation {
            WRITE => *object = vec![wish.value],
            CAS if object.as_slice() == [wish.from] => *object = vec![wish.value],
            APPEND => object.push(wish.value),
            ADD => {
                if let Err(index) = object.binary_search(&wish.value) {
                    object.insert(index, wish.value);
                }
            }
            _ => return 0,
        }
        1
    }

    pub(crate) fn query(&self, payload: &[u8], reply: &mut Vec<u8>) {
        let object = Wish::decode(payload).and_then(|wish| self.objects.get(&wish.key));
        for number in object.into_iter().flatten() {
            reply.extend_from_slice(&number.to_le_bytes());
        }
    }

    /// Returns the size of the stored numbers and answers in bytes.
    #[must_use]
    pub(crate) fn bytes(&self) -> usize {
        let numbers: usize = self.objects.values().map(|object| 8 * object.len()).sum();
        numbers + 16 * self.done.len()
    }

    /// Returns the state hash, which covers every command that was ever applied.
    #[must_use]
    pub(crate) const fn digest(&self) -> u128 {
        self.digest
    }
}
