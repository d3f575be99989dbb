//! Disks hang or are slow.

super::scenarios! {}
