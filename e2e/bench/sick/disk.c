/*
 * A library for LD_PRELOAD that makes one node's disk slow, full or broken while the node runs.
 *
 * SICK_DIRECTORY is the node's data directory; other files stay healthy. SICK_SWITCHES is a file that holds `struct
 * switches`. clusters.py maps the same file, and has the same fields in the same order.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define ANY_FILE ""
#define STORE "/state"
#define TABLE ".sst"
#define NAP_MS 20

struct switches {
    int64_t sync_ms, store_read_ms, store_write_ms;    /* delays */
    int64_t sync_error, store_read_error, write_error; /* values of errno */
    int64_t met;                                       /* set once a call has been delayed or has failed */
};

static struct switches all_off;
static volatile struct switches *on = &all_off;
static const char *directory;

__attribute__((constructor)) static void map_switches(void) {
    directory = getenv("SICK_DIRECTORY");
    int file = open(getenv("SICK_SWITCHES"), O_RDWR);
    on = mmap(NULL, sizeof all_off, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (on == MAP_FAILED) abort();
    close(file);
}

/* Whether a file is below the data directory and has `kind` in its path. */
static bool is_affected(int file, const char *kind) {
    char link[32], path[PATH_MAX] = {0};
    size_t length = strlen(directory);
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) < 0) return false;
    if (strncmp(path, directory, length) != 0 || strstr(path + length, kind) == NULL) return false;
    on->met = true;
    return true;
}

static int64_t clock_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* The delay is read after every nap, so a hung call returns when its switch is turned off. */
static void wait_out(volatile int64_t *delay_ms, int file, const char *kind) {
    if (*delay_ms == 0 || !is_affected(file, kind)) return;
    int64_t began = clock_ms(), left;
    while ((left = began + *delay_ms - clock_ms()) > 0) usleep(1000 * (left < NAP_MS ? left : NAP_MS));
}

static bool fail_with(int error, int file, const char *kind) {
    if (error == 0 || !is_affected(file, kind)) return false;
    errno = error;
    return true;
}

static bool sync_fails(int file) {
    wait_out(&on->sync_ms, file, ANY_FILE);
    wait_out(&on->store_write_ms, file, STORE);
    return fail_with(on->sync_error, file, ANY_FILE);
}

static bool read_fails(int file) {
    wait_out(&on->store_read_ms, file, TABLE);
    return fail_with(on->store_read_error, file, TABLE);
}

static bool write_fails(int file) {
    wait_out(&on->store_write_ms, file, STORE);
    return fail_with(on->write_error, file, ANY_FILE);
}

/* The C library's own function of this name. */
#define NEXT(name) ({ static typeof(name) *next; next ? next : (next = dlsym(RTLD_NEXT, #name)); })

int fsync(int file) { return sync_fails(file) ? -1 : NEXT(fsync)(file); }

int fdatasync(int file) { return sync_fails(file) ? -1 : NEXT(fdatasync)(file); }

ssize_t pread(int file, void *bytes, size_t size, off_t offset) {
    return read_fails(file) ? -1 : NEXT(pread)(file, bytes, size, offset);
}

ssize_t write(int file, const void *bytes, size_t size) {
    return write_fails(file) ? -1 : NEXT(write)(file, bytes, size);
}

ssize_t pwrite(int file, const void *bytes, size_t size, off_t offset) {
    return write_fails(file) ? -1 : NEXT(pwrite)(file, bytes, size, offset);
}

ssize_t pwritev64v2(int file, const struct iovec *parts, int count, off64_t offset, int flags) {
    return write_fails(file) ? -1 : NEXT(pwritev64v2)(file, parts, count, offset, flags);
}

/* A full disk also reports that it has no free blocks. */
int statvfs64(const char *path, struct statvfs64 *volume) {
    int result = NEXT(statvfs64)(path, volume);
    if (result == 0 && on->write_error == ENOSPC) volume->f_bavail = volume->f_bfree = 0;
    return result;
}
