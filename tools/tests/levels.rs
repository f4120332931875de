//! The level of a cluster rises when it was formatted for it or ordered to, and at no other time.
