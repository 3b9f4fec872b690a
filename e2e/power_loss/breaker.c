/* Preloaded into every process of the campaign. It counts the calls that change what a power cut leaves, also those
 * of RocksDB's threads, and kills the process before a chosen one. breaker.py defines PANEL, and sets its fields. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define REAL(function) ((__typeof__(&function))dlsym(RTLD_NEXT, #function))

static struct panel {
    atomic_int calls;
    int fatal_call;
    int counts_appends;
    char watched[PATH_MAX];
    char unsynced[PATH_MAX];
    char last_call[2 * PATH_MAX];
} *panel;

__attribute__((constructor)) static void map_panel(void) {
    int file = open(PANEL, O_RDWR);
    panel = mmap(NULL, sizeof *panel, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (panel == MAP_FAILED) abort();
    close(file);
}

static void count(const char *function, const char *path) {
    if (!panel->watched[0] || strncmp(path, panel->watched, strlen(panel->watched))) return;
    int call = ++panel->calls;
    if (call == panel->fatal_call) snprintf(panel->last_call, sizeof panel->last_call, "%s %s", function, path);
    if (call >= panel->fatal_call) raise(SIGKILL);
}

static void count_name(const char *function, const char *name) {
    char path[PATH_MAX];
    if (realpath(name, path)) count(function, path);
}

/* Fills a buffer of PATH_MAX bytes, and returns it. */
static char *path_of(int descriptor, char *path) {
    char link[64];
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    ssize_t length = readlink(link, path, PATH_MAX - 1);
    path[length < 0 ? 0 : length] = '\0';
    return path;
}

int fsync(int descriptor) {
    char path[PATH_MAX];
    count("fsync", path_of(descriptor, path));
    return REAL(fsync)(descriptor);
}

int fdatasync(int descriptor) {
    char path[PATH_MAX];
    path_of(descriptor, path);
    if (panel->counts_appends || !strstr(path, "/log/")) count("fdatasync", path);
    if (panel->unsynced[0] && strstr(path, panel->unsynced)) return 0;
    return REAL(fdatasync)(descriptor);
}

int rename(const char *from, const char *to) {
    count_name("rename", from);
    return REAL(rename)(from, to);
}

int unlink(const char *name) {
    count_name("unlink", name);
    return REAL(unlink)(name);
}

int unlinkat(int directory, const char *name, int flags) {
    char path[PATH_MAX];
    count("unlink in", path_of(directory, path));
    return REAL(unlinkat)(directory, name, flags);
}
