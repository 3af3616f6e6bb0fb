//! What a disk may contain after a power loss.
//!
//! A sync of a file covers its bytes, and a sync of a directory the names in it. Everything later may be
//! lost or not: names in order, and bytes in sectors.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use ringfort_testkit::strace::Call;
use ringfort_types::random::Random;

const SECTOR: usize = 512;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Node {
    Directory,
    File(usize),
}

/// `None`: the name is deleted.
type NameChange = Vec<(PathBuf, Option<Node>)>;

#[derive(Default)]
struct FileBytes {
    written: Vec<u8>,
    synced: Vec<u8>,
}

/// The state of a directory, as the system calls have left it.
pub(super) struct Disk {
    root: PathBuf,
    files: Vec<FileBytes>,
    names: BTreeMap<PathBuf, Node>,
    synced_names: BTreeMap<PathBuf, Node>,
    pending: Vec<NameChange>,
    /// File and position by descriptor.
    descriptors: HashMap<i64, (usize, usize)>,
}

/// The content of a directory after a power loss.
#[derive(Hash)]
pub(super) struct Image(BTreeMap<PathBuf, Option<Vec<u8>>>);

impl Disk {
    pub(super) fn new(root: PathBuf) -> Self {
        Self {
            root,
            files: Vec::new(),
            names: BTreeMap::new(),
            synced_names: BTreeMap::new(),
            pending: Vec::new(),
            descriptors: HashMap::new(),
        }
    }

    /// Applies a call. Returns whether it changed names.
    pub(super) fn apply(&mut self, call: &Call) -> bool {
        let Some(result) = call.result.filter(|result| *result >= 0) else { return false };
        let arguments: Vec<&str> = call.arguments.split(", ").collect();
        let descriptor = || arguments[0].split('<').next().unwrap().parse::<i64>().ok();
        match call.name.as_str() {
            "open" | "openat" | "creat" => return self.open(call, result),
            "read" => {
                self.advance(descriptor(), result);
            }
            "write" => {
                let bytes = text(arguments[1]);
                if let Some((file, position)) = self.advance(descriptor(), result) {
                    self.write(file, position, &bytes);
                }
            }
            "pwrite64" => {
                if let Some((file, _)) = self.advance(descriptor(), 0) {
                    self.write(file, arguments[3].parse().unwrap(), &text(arguments[1]));
                }
            }
            "lseek" => {
                if let Some(open) =
                    descriptor().and_then(|number| self.descriptors.get_mut(&number))
                {
                    open.1 = usize::try_from(result).unwrap();
                }
            }
            "ftruncate" => {
                if let Some((file, _)) = self.advance(descriptor(), 0) {
                    self.files[file].written.resize(arguments[1].parse().unwrap(), 0);
                }
            }
            "fsync" | "fdatasync" => self.sync(descriptor(), &annotation(arguments[0])),
            "mkdir" | "mkdirat" => return self.change(vec![(path(call), Some(Node::Directory))]),
            "unlink" | "unlinkat" | "rmdir" => return self.change(vec![(path(call), None)]),
            "rename" | "renameat" | "renameat2" | "link" | "linkat" => {
                let (from, to) = match call.name.as_str() {
                    "rename" | "link" => (path(call), PathBuf::from(string(arguments[1]))),
                    _ => (
                        path(call),
                        Path::new(&annotation(arguments[2])).join(string(arguments[3])),
                    ),
                };
                let node = self.names.get(&from).copied();
                let mut change = vec![(to, node)];
                if call.name.starts_with("rename") {
                    change.insert(0, (from, None));
                }
                return node.is_some() && self.change(change);
            }
            other => assert!(!self.is_inside(&path(call)), "the test does not know {other}"),
        }
        false
    }

    fn is_inside(&self, path: &Path) -> bool {
        path.starts_with(&self.root) && path != self.root
    }

    fn open(&mut self, call: &Call, descriptor: i64) -> bool {
        let path = path(call);
        self.descriptors.remove(&descriptor);
        if !self.is_inside(&path) || call.arguments.contains("O_DIRECTORY") {
            return false;
        }
        let (file, is_new) = match self.names.get(&path) {
            Some(Node::Directory) => return false,
            Some(Node::File(file)) => (*file, false),
            None => {
                self.files.push(FileBytes::default());
                (self.files.len() - 1, true)
            }
        };
        if call.arguments.contains("O_TRUNC") {
            self.files[file].written.clear();
        }
        self.descriptors.insert(descriptor, (file, 0));
        is_new && self.change(vec![(path, Some(Node::File(file)))])
    }

    /// Moves the position of a descriptor. Returns its file and the position before.
    fn advance(&mut self, descriptor: Option<i64>, bytes: i64) -> Option<(usize, usize)> {
        let open = self.descriptors.get_mut(&descriptor?)?;
        let before = *open;
        open.1 += usize::try_from(bytes).unwrap();
        Some(before)
    }

    fn write(&mut self, file: usize, position: usize, bytes: &[u8]) {
        let written = &mut self.files[file].written;
        written.resize(written.len().max(position + bytes.len()), 0);
        written[position..position + bytes.len()].copy_from_slice(bytes);
    }

    fn change(&mut self, change: NameChange) -> bool {
        if !change.iter().all(|(path, _)| self.is_inside(path)) {
            return false;
        }
        apply(&mut self.names, &change);
        self.pending.push(change);
        true
    }

    fn sync(&mut self, descriptor: Option<i64>, path: &str) {
        let path = Path::new(path);
        match descriptor.and_then(|descriptor| self.descriptors.get(&descriptor)) {
            Some((file, _)) => {
                let file = &mut self.files[*file];
                file.synced.clone_from(&file.written);
            }
            None => {
                let is_covered = |change: &mut NameChange| {
                    change.iter().all(|(name, _)| name.parent() == Some(path))
                };
                for change in self.pending.extract_if(.., is_covered) {
                    apply(&mut self.synced_names, &change);
                }
            }
        }
    }

    /// What may be left of names and bytes.
    pub(super) fn images(&self, random: &mut Random) -> Vec<Image> {
        let mut images = Vec::new();
        for kept in [0, random.index(self.pending.len() + 1), self.pending.len()] {
            let mut names = self.synced_names.clone();
            for change in &self.pending[..kept] {
                apply(&mut names, change);
            }
            // A name is lost with its directory.
            let all = names.clone();
            names.retain(|path, _| {
                let mut parents = path.ancestors().skip(1).take_while(|path| self.is_inside(path));
                parents.all(|parent| all.get(parent) == Some(&Node::Directory))
            });
            for survival in [Survival::Nothing, Survival::Sectors, Survival::Everything] {
                let mut image = BTreeMap::new();
                for (path, node) in &names {
                    let content = match node {
                        Node::Directory => None,
                        Node::File(file) => Some(self.files[*file].after(survival, random)),
                    };
                    image.insert(path.strip_prefix(&self.root).unwrap().to_owned(), content);
                }
                images.push(Image(image));
            }
        }
        images
    }
}

/// How much of the bytes that were not synced survives.
#[derive(Clone, Copy)]
enum Survival {
    Nothing,
    /// Some sectors. The others contain what they had before, or zeros.
    Sectors,
    Everything,
}

impl FileBytes {
    fn after(&self, survival: Survival, random: &mut Random) -> Vec<u8> {
        match survival {
            Survival::Nothing => self.synced.clone(),
            Survival::Everything => self.written.clone(),
            Survival::Sectors => {
                let mut bytes = self.synced.clone();
                bytes.resize(self.written.len(), 0);
                for (old, new) in bytes.chunks_mut(SECTOR).zip(self.written.chunks(SECTOR)) {
                    if random.index(2) == 0 {
                        old.copy_from_slice(new);
                    }
                }
                bytes
            }
        }
    }
}

impl Image {
    pub(super) fn hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        Hash::hash(self, &mut hasher);
        hasher.finish()
    }

    /// Writes the image into an empty directory.
    pub(super) fn write(&self, target: &Path) {
        for (path, content) in &self.0 {
            match content {
                None => fs::create_dir(target.join(path)).unwrap(),
                Some(bytes) => fs::write(target.join(path), bytes).unwrap(),
            }
        }
    }
}

fn apply(names: &mut BTreeMap<PathBuf, Node>, change: &NameChange) {
    for (path, node) in change {
        match node {
            Some(node) => names.insert(path.clone(), *node),
            None => names.remove(path),
        };
    }
}

/// The path to which a call refers first.
pub(super) fn path(call: &Call) -> PathBuf {
    let mut arguments = call.arguments.split(", ");
    let first = arguments.next().unwrap_or_default();
    if first.starts_with('"') {
        return string(first).into();
    }
    match arguments.next().filter(|second| second.starts_with('"')) {
        Some(second) => Path::new(&annotation(first)).join(string(second)),
        None => annotation(first).into(),
    }
}

/// The file of a descriptor: `7</path>`.
fn annotation(argument: &str) -> String {
    let path = argument.split_once('<').map_or("", |(_, path)| path.trim_end_matches('>'));
    String::from_utf8_lossy(&text(path)).into_owned()
}

fn string(argument: &str) -> String {
    String::from_utf8_lossy(&text(argument)).into_owned()
}

/// The bytes of a string, which strace prints as `"\x2f\x74"`.
fn text(argument: &str) -> Vec<u8> {
    let digits = argument.trim_matches('"').split("\\x").skip(1);
    digits.map(|digits| u8::from_str_radix(digits, 16).unwrap()).collect()
}
