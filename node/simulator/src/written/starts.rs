//! Nodes start, after a power cut or an error.

super::scenarios! {}
