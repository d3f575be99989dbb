//! Log time is right after outages, and with a wrong clock.

super::scenarios! {}
