//! What holds for any bytes in the pages of a collection. The fuzz target also compiles this file.

use std::sync::LazyLock;

use ringfort_redis::testing::{MemoryStore, Server, forge};

/// For each type: the command that adds the element `#`, and commands that use the collection.
const TYPES: [(&str, &str); 6] = [
    ("HSET k f# value#", "HGETALL k\nHDEL k f1 f2 f3 f4\nHINCRBY k a 1\nHSCAN k 0\nHRANDFIELD k 5"),
    (
        "RPUSH k element#",
        "LRANGE k 0 -1\nSORT k ALPHA\nLREM k 0 element7\nLSET k 9 x\nLPOP k 9\nLTRIM k 9 12",
    ),
    ("SADD k member#", "SMEMBERS k\nSPOP k 20\nSRANDMEMBER k -3\nSINTERSTORE d k k\nSSCAN k 0"),
    (
        "ZADD k # m#",
        "ZRANGE k 0 -1\nSORT k ALPHA\nGEORADIUSBYMEMBER k m7 9 m\nZRANK k m7\nZPOPMAX k 9\nZREMRANGEBYSCORE k 3 9\nZSCAN k 0",
    ),
    ("XADD k 1-# f v#", "XRANGE k - +\nXDEL k 1-7\nXADD k * f v\nXTRIM k MAXLEN 9\nXINFO STREAM k"),
    (
        "XADD k 1-# f v#\nXGROUP CREATE k g 0\nXREADGROUP GROUP g c# STREAMS k >",
        "XINFO STREAM k FULL\nXPENDING k g\nXPENDING k g IDLE 1 - + 9\nXAUTOCLAIM k g c1 0 - COUNT 9\nXACK k g 1-7\n\
         XREADGROUP GROUP g c1 STREAMS k 0\nXGROUP DELCONSUMER k g c1\nXTRIM k MAXLEN 9\nXGROUP DESTROY k g",
    ),
];

/// The seed decides the ids of new trees.
fn server(seed: u64, store: MemoryStore) -> Server {
    let mut server = Server::new(seed);
    (server.store, server.leader.page_bytes) = (store, 64);
    server
}

static STORES: LazyLock<[MemoryStore; 6]> = LazyLock::new(|| {
    TYPES.map(|(add, _)| {
        let mut server = server(1, MemoryStore::default());
        (0..40).for_each(|number| drop(server.run(&add.replace('#', &number.to_string()))));
        server.store
    })
});

/// The first byte chooses the type. Every further four bytes change one byte of a page, with correct checksums. Returns whether all
/// commands succeed. No command may panic or hang, and the key can always be replaced.
pub(crate) fn use_forged(input: &[u8]) -> bool {
    let [kind, changes @ ..] = input else { return false };
    let kind = usize::from(*kind) % TYPES.len();
    let mut store = STORES[kind].clone();
    for [page, offset, how, byte] in changes.as_chunks().0.iter().take(32) {
        let chosen = store.keys.iter().cycle().nth((*page).into());
        let (key, mut value) = chosen.map_or_default(|(key, it)| (key.clone(), it.value.to_vec()));
        match (usize::from(*offset).checked_rem(value.len()), how % 8) {
            (Some(offset), 0) => value.truncate(offset),
            (Some(offset), 1) => drop(value.remove(offset)),
            (Some(offset), 3..) => value[offset] = *byte,
            (offset, _) => value.insert(offset.unwrap_or(0), *byte),
        }
        forge(&mut store, &key, value);
    }
    // The commands of one round do not check the pages that earlier commands have written.
    server(2, store.clone()).run(&[TYPES[kind].0, TYPES[kind].1].join("\n").replace('#', "99"));
    let (mut server, (add, commands)) = (server(2, store), TYPES[kind]);
    let add = add.replace('#', "99");
    let commands = [&add[..], "COPY k c"].into_iter().chain(commands.lines()).chain(["RENAME k r"]);
    let errors = commands.filter(|command| server.run(command).starts_with('-')).count();
    assert_eq!(server.run("MSET k 1 r 1"), "+OK\r\n");
    server.sweep();
    errors == 0
}
