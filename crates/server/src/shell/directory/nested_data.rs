//! Finds data that lies just below or above a data directory, as `ringfort dev` leaves it. A node would not serve that data.

use std::path::{Path, PathBuf};

use crate::shell::directory::identity;

/// The nodes of `ringfort dev` have the directories `n0` to `n9`.
const DEV_NODES: usize = 10;

/// Why a new node must not start in a directory. A node that already has data there starts with the [`warning`].
pub(crate) fn refusal(data_dir: &Path) -> Option<String> {
    warning(data_dir).filter(|_| !has_node(data_dir))
}

/// The warning about a data directory, if there is one. The directory need not exist yet.
pub(crate) fn warning(data_dir: &Path) -> Option<String> {
    let of_dev = |parent: &Path| -> Vec<PathBuf> {
        (0..DEV_NODES).map(|node| parent.join(format!("n{node}"))).collect()
    };
    let directory = data_dir.display();
    if let Some(below) = of_dev(data_dir).into_iter().find(|path| has_node(path)) {
        return Some(format!(
            "{below} has the data of another node, as `ringfort dev` leaves it, and this node does not serve it: run `ringfort dev --data-dir \
             {directory}`, or set node.data_dir to {below} if that was the only node. If the data is not needed, move it away",
            below = below.display()
        ));
    }
    let above = data_dir.parent().filter(|above| has_node(above))?;
    of_dev(above).iter().any(|path| path == data_dir).then(|| {
        format!(
            "{above} has the data of another node, and the node in {directory} does not serve it: run `ringfort server` with node.data_dir \
             set to {above}. If the data is not needed, choose another directory",
            above = above.display()
        )
    })
}

fn has_node(path: &Path) -> bool {
    path.join(identity::FILE).is_file()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::directory::data_dir::{DataDir, DataDirError};

    #[test]
    fn no_empty_node_starts_beside_the_data_of_another_node() {
        for (used, empty) in [("d/n0", "d"), ("d", "d/n0")] {
            let home = tempfile::tempdir().unwrap();
            let [used, empty] = [used, empty].map(|name| home.path().join(name));
            let fill = |path: &Path| {
                std::fs::create_dir_all(path).unwrap();
                std::fs::write(path.join(identity::FILE), "").unwrap();
            };
            fill(&used);
            assert!(matches!(DataDir::hold(&empty), Err(DataDirError::Misplaced(_))));
            fill(&empty);
            assert!(DataDir::hold(&empty).is_ok() && DataDir::hold(&used).is_ok());
        }
    }

    #[test]
    fn data_below_and_above_is_named() {
        let home = tempfile::tempdir().unwrap();
        let (top, first) = (home.path(), home.path().join("n0"));
        std::fs::create_dir(&first).unwrap();
        assert_eq!((warning(top), warning(&first)), (None, None));
        std::fs::write(first.join(identity::FILE), "").unwrap();
        assert!(warning(top).unwrap().starts_with(&format!("{} has the data", first.display())));
        assert_eq!((warning(&first), warning(&top.join("n1"))), (None, None));
        std::fs::write(top.join(identity::FILE), "").unwrap();
        assert!(warning(&first).unwrap().starts_with(&format!("{} has the data", top.display())));
        assert_eq!(warning(&top.join("before-recovery-1")), None);
    }
}
