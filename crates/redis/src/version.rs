//! The version of Redis that Ringfort reports to clients and scripts.

/// Programs choose their commands by this version. It must not promise fields that expire while an unfinished upgrade refuses them:
/// Huey, for example, would leave a lock that never ends.
#[derive(Clone, Copy, Debug)]
pub struct RedisVersion {
    pub text: &'static str,
    /// One byte each for the major, the minor and the patch version.
    pub number: u32,
}

impl RedisVersion {
    #[must_use]
    pub const fn new(can_fields_expire: bool) -> Self {
        if can_fields_expire {
            Self { text: "7.4.0", number: 0x07_04_00 }
        } else {
            Self { text: "7.2.0", number: 0x07_02_00 }
        }
    }
}
