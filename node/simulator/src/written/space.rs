//! A disk fills up.

super::scenarios! {}
