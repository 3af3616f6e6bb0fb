//! An operator's jobs: `init`, `health --wait`, `cluster retire` and `auth user set --keep-old`.

mod init;
mod passwords;
mod retire;
mod wait;
