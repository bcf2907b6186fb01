//! Accounts for the memory, disk and quota of a member. No I/O or clock.
