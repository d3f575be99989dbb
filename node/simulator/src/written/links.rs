//! Links are slow, or some are missing.

super::scenarios! {}
