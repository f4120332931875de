//! A Merkle tree over a file's blocks.
//!
//! The tree's shape and the hash prefixes follow RFC 6962, with BLAKE3 as the hash function. The
//! hashed input starts with 0x00 for a leaf and with 0x01 for an inner node, so that neither can be
//! passed off as the other.

/// The hash of a leaf or an inner node.
pub type Hash = [u8; 32];

/// Returns the hash of a leaf whose content is the concatenation of `parts`.
#[must_use]
pub(crate) fn leaf(parts: &[&[u8]]) -> Hash {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&[0]);
    for part in parts {
        hasher.update(part);
    }
    *hasher.finalize().as_bytes()
}

fn node(left: &Hash, right: &Hash) -> Hash {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&[1]).update(left).update(right);
    *hasher.finalize().as_bytes()
}

/// Returns the number of leaves in the left subtree, which is the greatest power of two below
/// `leaves`.
const fn split(leaves: usize) -> usize {
    1 << (usize::BITS - 1 - (leaves - 1).leading_zeros())
}

/// Returns the root hash over these leaves. For no leaves, it is the hash of the empty input.
#[must_use]
pub(crate) fn root(leaves: &[Hash]) -> Hash {
    match leaves {
        [] => *blake3::hash(&[]).as_bytes(),
        [only] => *only,
        _ => {
            let (left, right) = leaves.split_at(split(leaves.len()));
            node(&root(left), &root(right))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{leaf, root};

    #[test]
    fn a_tree_of_three_has_the_shape_of_the_rfc() {
        let leaves = [leaf(&[b"a"]), leaf(&[b"b"]), leaf(&[b"c"])];
        let left = blake3::hash(&[&[1][..], &leaves[0], &leaves[1]].concat());
        let whole = blake3::hash(&[&[1][..], left.as_bytes(), &leaves[2]].concat());
        assert_eq!(root(&leaves), *whole.as_bytes());
        assert_eq!(leaves[0], *blake3::hash(b"\0a").as_bytes());
    }
}
