//! Builds and tests the forms in which Ringfort is deployed: images, Compose, the Helm chart and the Debian package.
//!
//! The tests run the commands of the manual in a [`shell`], while a [`writer`] counts what fails and what is lost.

mod chart;
mod compose;
mod image;
mod kubernetes;
mod package;
mod release;
mod shell;
mod variants;
mod writer;

pub(crate) use chart::chart;
pub(crate) use compose::deploy_test;
pub(crate) use kubernetes::chart_test;
pub(crate) use package::package_test;
pub(crate) use release::release;
