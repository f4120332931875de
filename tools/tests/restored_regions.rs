//! Payments between regions stay whole and truthfully answered through restores, map changes and retries.
