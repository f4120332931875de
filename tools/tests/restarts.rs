//! A start never removes the only copy of anything, and names the true cause when it fails.
