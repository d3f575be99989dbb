//! Idempotency keys expire while a call is under way.

super::scenarios! {}
