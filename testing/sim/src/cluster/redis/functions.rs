//! The library that the clients replace and call. A [`Library`](ringfort_check::Library) checks the version in each reply.

/// Returns the version.
pub(in crate::cluster) const CALL_VERSION: &str = "FCALL_RO version 0";
/// Increments the counter `count`, and returns the version and the new count.
pub(super) const CALL_COUNT: &str = "FCALL count 0";
/// The error of a call before the first load.
pub(in crate::cluster) const NOT_FOUND: &str = "ERR Function not found";

/// Replaces the library. Its functions `read` and `write` run the command in their two arguments.
pub(in crate::cluster) fn sent_load(version: u64) -> String {
    let reader = |name, result| {
        format!(
            "redis.register_function{{function_name='{name}', flags={{'no-writes'}}, callback=function(_, args) return {result} end}}"
        )
    };
    let writer = |name, result| {
        format!("redis.register_function('{name}', function(_, args) return {result} end)")
    };
    let command = || "redis.call(args[1], args[2])".to_owned();
    let functions = [
        reader("version", version.to_string()),
        reader("read", command()),
        writer("count", format!("{{{version}, redis.call('incr', 'count')}}")),
        writer("write", command()),
    ];
    format!(r##"FUNCTION LOAD REPLACE "#!lua name=a\n{}""##, functions.join(" "))
}
