/*
 * Names that no sync of their directory has covered yet.
 *
 * A create, rename or unlink takes effect at once, and what it would take to undo it is written to a journal, which
 * outlives the process; a file that loses its name keeps another one in the journal's directory. A sync of a directory
 * removes the changes of names in that directory. After a kill, the test undoes the remaining ones in reverse order: see
 * `shim/names.rs`.
 *
 *      C <path>                      created
 *      R <from> <to> <saved or ->    renamed; what had the name `to` is kept as `saved`
 *      U <path> <saved>              unlinked; kept as `saved`
 *      D <path>                      directory created; without its name, everything in it is lost
 *      X <path>                      directory removed
 *
 * Fields are separated by tabs.
 */
#define _GNU_SOURCE
#include "names.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static pthread_mutex_t names_lock = PTHREAD_MUTEX_INITIALIZER;
static int journal = -1;
static unsigned long saved_count;
/* The content of the journal. */
static char *lines;
static size_t lines_len, lines_room;

void names_begin(void) { pthread_mutex_lock(&names_lock); }
void names_end(void) { pthread_mutex_unlock(&names_lock); }

int names_path(int dir, const char *path, char *out) {
    const char *slash = strrchr(path, '/');
    const char *last = slash ? slash + 1 : path;
    char parent[PATH_MAX];
    size_t parent_len = slash ? (size_t)(slash - path) : 0;
    if (!shim_config.names || parent_len >= sizeof parent || !*last) return 0;
    memcpy(parent, path, parent_len);
    parent[parent_len] = 0;
    const char *open_as = slash ? (parent_len ? parent : "/") : ".";
    int saved_errno = errno, found = 0;
    int fd = (int)syscall(SYS_openat, dir, open_as, O_PATH | O_DIRECTORY | O_CLOEXEC, 0);
    if (fd >= 0) {
        char link[64];
        snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
        ssize_t len = readlink(link, out, NAMES_PATH_MAX - 1);
        syscall(SYS_close, fd);
        size_t last_len = strlen(last);
        if (len > 0 && (size_t)len + last_len + 2 < NAMES_PATH_MAX) {
            out[len] = '/';
            memcpy(out + len + 1, last, last_len + 1);
            found = shim_is_under_directory(out);
        }
    }
    errno = saved_errno;
    return found;
}

static void open_journal(void) {
    if (journal >= 0) return;
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/journal", shim_config.names);
    journal = (int)syscall(SYS_openat, AT_FDCWD, path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (journal < 0) shim_die("the journal of names cannot be opened");
}

static void write_journal(const char *text, size_t len) {
    if (syscall(SYS_write, journal, text, len) != (long)len) shim_die("the journal of names cannot be written");
}

static void write_line(const char *line, size_t len) {
    open_journal();
    write_journal(line, len);
    if (lines_len + len > lines_room) {
        lines_room = 2 * (lines_len + len);
        lines = realloc(lines, lines_room);
        if (!lines) shim_die("there is no memory for the journal of names");
    }
    memcpy(lines + lines_len, line, len);
    lines_len += len;
}

int names_exists(const char *path) {
    struct stat stat;
    int saved_errno = errno;
    int exists = fstatat(AT_FDCWD, path, &stat, AT_SYMLINK_NOFOLLOW) == 0;
    errno = saved_errno;
    return exists;
}

void names_save(const char *path, char *saved) {
    snprintf(saved, NAMES_PATH_MAX, "%s/%d-%lu", shim_config.names, getpid(), saved_count++);
    if (syscall(SYS_linkat, AT_FDCWD, path, AT_FDCWD, saved, 0) < 0) shim_die("a file cannot be kept under another name");
}

void names_forget(const char *saved) { syscall(SYS_unlinkat, AT_FDCWD, saved, 0); }

void names_created(const char *path) {
    char line[2 * NAMES_PATH_MAX];
    write_line(line, (size_t)snprintf(line, sizeof line, "C\t%s\n", path));
}

void names_renamed(const char *from, const char *to, const char *saved) {
    char line[4 * NAMES_PATH_MAX];
    write_line(line, (size_t)snprintf(line, sizeof line, "R\t%s\t%s\t%s\n", from, to, saved ? saved : "-"));
}

void names_unlinked(const char *path, const char *saved) {
    char line[4 * NAMES_PATH_MAX];
    write_line(line, (size_t)snprintf(line, sizeof line, "U\t%s\t%s\n", path, saved));
}

void names_directory_created(const char *path) {
    char line[2 * NAMES_PATH_MAX];
    write_line(line, (size_t)snprintf(line, sizeof line, "D\t%s\n", path));
}

void names_directory_removed(const char *path) {
    char line[2 * NAMES_PATH_MAX];
    write_line(line, (size_t)snprintf(line, sizeof line, "X\t%s\n", path));
}

/* A part of a line. */
struct field {
    const char *start;
    size_t len;
};

/* The field with this number; the kind of the line is number 0. */
static struct field field(const char *line, int number) {
    for (; number > 0; number--) line += strcspn(line, "\t\n") + 1;
    return (struct field){line, strcspn(line, "\t\n")};
}

/* The name that a line has changed. */
static struct field name_of(const char *line) { return field(line, *line == 'R' ? 2 : 1); }

/* Whether a path is below a directory. */
static int is_below(struct field path, struct field directory) {
    return path.len > directory.len && path.start[directory.len] == '/' &&
           memcmp(path.start, directory.start, directory.len) == 0;
}

static int is_name_in(struct field path, struct field directory) {
    return is_below(path, directory) && !memchr(path.start + directory.len + 1, '/', path.len - directory.len - 1);
}

/* Whether a sync of a directory covers a line. If it covers the removal of another directory, that one's names are gone, too. */
static int is_covered(const char *line, const char *end, struct field directory) {
    struct field name = name_of(line);
    if (is_name_in(name, directory)) return 1;
    if (!is_below(name, directory)) return 0;
    for (const char *later = line; later < end; later += strcspn(later, "\n") + 1) {
        if (*later == 'X' && is_name_in(name_of(later), directory) && is_below(name, name_of(later))) return 1;
    }
    return 0;
}

/* Deletes the kept file of a line, if it has one. */
static void forget_saved(const char *line) {
    if (*line != 'U' && *line != 'R') return;
    struct field saved = field(line, *line == 'U' ? 2 : 3);
    char path[NAMES_PATH_MAX];
    if (*saved.start != '/' || saved.len >= sizeof path) return;
    memcpy(path, saved.start, saved.len);
    path[saved.len] = 0;
    names_forget(path);
}

void names_synced(const char *path) {
    if (!shim_config.names || lines_len == 0) return;
    struct field directory = {path, strlen(path)};
    const char *end = lines + lines_len;
    char *covered = malloc(lines_len);
    if (!covered) shim_die("there is no memory for the journal of names");
    size_t kept = 0, covered_len = 0;
    for (char *line = lines, *next; line < end; line = next) {
        next = line + strcspn(line, "\n") + 1;
        size_t len = (size_t)(next - line);
        if (is_covered(line, end, directory)) {
            memcpy(covered + covered_len, line, len);
            covered_len += len;
        } else {
            memmove(lines + kept, line, len);
            kept += len;
        }
    }
    lines_len = kept;
    if (covered_len > 0) {
        /* If the process is killed in between, all changes stay. A power loss may do that. */
        if (syscall(SYS_ftruncate, journal, (off_t)0) < 0) shim_die("the journal of names cannot be emptied");
        write_journal(lines, lines_len);
    }
    for (const char *line = covered; line < covered + covered_len; line += strcspn(line, "\n") + 1) forget_saved(line);
    free(covered);
}
