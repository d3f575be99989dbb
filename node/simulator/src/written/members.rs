//! Members join, move and are upgraded.

super::scenarios! {}
