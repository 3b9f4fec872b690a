/*
 * A library for LD_PRELOAD that makes a Python program and its forks do the same work in every run, and counts that work.
 *
 * Every Python thread has a seat, and only the thread whose turn it is runs. A thread that would block passes the turn to
 * the next seat instead, and tries again in the next round. So what a thread finds when it wakes, and thus the size of
 * every batch, does not depend on the machine's load.
 *
 * The clocks are virtual. They jump to the earliest timeout when a whole round has found nothing to do. Random bytes come
 * from LOCKSTEP_SEED. Threads of C libraries, such as RocksDB's, have no seat: they run freely, and nothing of them counts.
 *
 * No process may end before the first one does. Then the kernel kills them all.
 */
#include <Python.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdbool.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/syscall.h>

#define SECOND 1000000000LL
#define NEVER INT64_MAX
#define DATE (1800000000 * SECOND) /* how far the wall clock is ahead of the monotonic one */
#define READING_NS 1000            /* each reading moves the clock, so that no duration is zero */

enum { SEATS = 256, ROW_BITS = 16, ROWS = 1 << ROW_BITS };

struct seat {
    int has_turn;
    bool taken;
    pid_t pid;
    int64_t deadline;
    sem_t *lock; /* it need not try again before this is released */
};

struct row { const void *key; pid_t pid; int64_t count; char name[200]; };

/* All processes share it. Only the thread whose turn it is touches it. */
static struct {
    int64_t now;
    uint64_t random;
    bool counting, counts_buffers;
    int seats_used, idle; /* idle: seats in a row that had nothing to do */
    struct seat seats[SEATS];
    struct row rows[ROWS];
} *stage;

static __thread struct seat *seat __attribute__((tls_model("initial-exec")));

/* The C library's own function of this name. */
#define NEXT(name) ({ static typeof(name) *next; next ? next : (next = dlsym(RTLD_NEXT, #name)); })

/* ---- Counts: a row for each function and each kind of system call, in each process. ---- */

static struct row *row_of(const void *key) {
    uint64_t at = ((uint64_t)key + (uint64_t)seat->pid) * 0x9e3779b97f4a7c15u >> (64 - ROW_BITS);
    while (stage->rows[at].key && (stage->rows[at].key != key || stage->rows[at].pid != seat->pid))
        at = (at + 1) % ROWS;
    stage->rows[at].key = key;
    stage->rows[at].pid = seat->pid;
    return &stage->rows[at];
}

static void count_call(const char *name) {
    if (!seat || !stage->counting) return;
    struct row *row = row_of(name);
    if (!row->count++) snprintf(row->name, sizeof row->name, "system calls\t%s", name);
}

/* ---- Buffers that could hold a copy of a large value. A buffer with a mapping of its own consists of fresh pages. ---- */

enum { LARGE_BYTES = 16 * 1024, IS_MAPPED = 2 /* a bit of the size that glibc keeps before each buffer */ };

void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t);

static void count_kilobytes(const char *name, size_t size) {
    struct row *row = row_of(name);
    if (!row->count) snprintf(row->name, sizeof row->name, "%s", name);
    row->count += (int64_t)size / 1000;
}

static void *count_buffer(size_t *buffer, size_t size) {
    if (size < LARGE_BYTES || !buffer || !seat || !stage->counting || !stage->counts_buffers) return buffer;
    count_kilobytes("kB of buffers\tmalloc", size);
    if (buffer[-1] & IS_MAPPED) count_kilobytes("kB of fresh pages\tmmap", size);
    return buffer;
}

void *malloc(size_t size) { return count_buffer(__libc_malloc(size), size); }
void *calloc(size_t count, size_t size) { return count_buffer(__libc_calloc(count, size), count * size); }

static PyObject *opcodes, *lines;

static int trace(PyObject *unused, PyFrameObject *frame, int event, PyObject *argument) {
    if (event == PyTrace_CALL)
        return PyObject_SetAttr((PyObject *)frame, opcodes, Py_True) | PyObject_SetAttr((PyObject *)frame, lines, Py_False);
    if (event != PyTrace_OPCODE || !stage->counting) return 0;
    PyCodeObject *code = PyFrame_GetCode(frame);
    struct row *row = row_of(code);
    if (row->count++)
        Py_DECREF(code); /* the first reference is kept, so that no other code gets this address */
    else
        snprintf(row->name, sizeof row->name, "byte codes\t%s:%s", PyUnicode_AsUTF8(code->co_filename),
                 PyUnicode_AsUTF8(code->co_qualname));
    return 0;
}

/* Python calls the next four functions, with the GIL. */

void lockstep_count_buffers(void) { stage->counts_buffers = true; }

void lockstep_trace_thread(void) {
    opcodes = PyUnicode_InternFromString("f_trace_opcodes");
    lines = PyUnicode_InternFromString("f_trace_lines");
    PyEval_SetTrace(trace, NULL);
}

void lockstep_begin(void) {
    memset(stage->rows, 0, sizeof stage->rows);
    stage->counting = true;
}

/* Writes a line for each row: pid, count, unit and name, with tabs between them. */
void lockstep_end(const char *path) {
    stage->counting = false;
    FILE *file = fopen(path, "w");
    if (!file) abort();
    for (struct row *row = stage->rows; row < stage->rows + ROWS; row++)
        if (row->count) fprintf(file, "%d\t%lld\t%s\n", row->pid, (long long)row->count, row->name);
    fclose(file);
}

/* ---- Turns. ---- */

static struct seat *add_seat(void) {
    struct seat *added = stage->seats;
    while (added->taken)
        if (++added == stage->seats + SEATS) abort();
    if (added == stage->seats + stage->seats_used) stage->seats_used++;
    *added = (struct seat){ .taken = true };
    return added;
}

static void wait_for_turn(void) {
    while (!__atomic_exchange_n(&seat->has_turn, 0, __ATOMIC_ACQUIRE))
        syscall(SYS_futex, &seat->has_turn, FUTEX_WAIT, 0, NULL);
}

static void sit_down(struct seat *own) {
    seat = own;
    wait_for_turn();
    seat->pid = (pid_t)syscall(SYS_getpid);
    stage->idle = 0;
}

static void jump_to_next_timeout(void) {
    int64_t first = NEVER;
    for (struct seat *each = stage->seats; each < stage->seats + stage->seats_used; each++)
        if (each->taken && each->deadline < first) first = each->deadline;
    if (first > stage->now && first != NEVER) stage->now = first;
    stage->idle = 0;
}

static void pass_turn(void) {
    struct seat *next = seat;
    do {
        if (++stage->idle >= stage->seats_used) jump_to_next_timeout();
        next = stage->seats + (next - stage->seats + 1) % stage->seats_used;
    } while (!next->taken || (next->lock && next->deadline > stage->now));
    __atomic_store_n(&next->has_turn, 1, __ATOMIC_RELEASE);
    syscall(SYS_futex, &next->has_turn, FUTEX_WAKE, 1);
}

/* Repeats an attempt, which must not block, once in each round. Gives its first result but 0, or 0 at the deadline. */
#define AWAIT(attempt, until) ({                                        \
    int result;                                                         \
    seat->deadline = (until);                                           \
    while (!(result = (attempt)) && stage->now < seat->deadline) {      \
        pass_turn();                                                    \
        wait_for_turn();                                                \
    }                                                                   \
    stage->idle = 0;                                                    \
    result;                                                             \
})

__attribute__((constructor)) static void set_stage(void) {
    stage = mmap(NULL, sizeof *stage, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (stage == MAP_FAILED) abort();
    stage->now = 1000 * SECOND;
    stage->random = strtoull(getenv("LOCKSTEP_SEED"), NULL, 10);
    unsetenv("LD_PRELOAD");
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    /* With short time slices, a busy machine (Linux 6.12 or newer) runs a thread sooner when its turn comes. */
    struct { uint32_t size, policy; uint64_t flags; int32_t nice, priority; uint64_t slice_ns, unused[2]; } slices = {
        .size = sizeof slices, .nice = getpriority(PRIO_PROCESS, 0), .slice_ns = 100000 };
    syscall(SYS_sched_setattr, 0, &slices, 0);
    add_seat()->has_turn = 1;
    sit_down(stage->seats);
}

pid_t fork(void) {
    struct seat *added = add_seat();
    pid_t pid = NEXT(fork)();
    if (pid < 0) abort();
    if (pid == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        sit_down(added);
    }
    return pid;
}

struct start { void *(*run)(void *), *argument; struct seat *seat; };

static void leave(void *start) {
    free(start);
    seat->taken = false;
    pass_turn();
    seat = NULL;
}

static void *run_seated(void *given) {
    struct start *start = given;
    sit_down(start->seat);
    pthread_cleanup_push(leave, start);
    start->run(start->argument);
    pthread_cleanup_pop(true);
    return NULL;
}

int pthread_create(pthread_t *thread, const pthread_attr_t *how, void *(*run)(void *), void *argument) {
    Dl_info own, python;
    if (!seat || !dladdr(run, &own) || !dladdr(PyEval_SetTrace, &python) || own.dli_fbase != python.dli_fbase)
        return NEXT(pthread_create)(thread, how, run, argument);
    count_call("clone");
    struct start *start = malloc(sizeof *start);
    *start = (struct start){ run, argument, add_seat() };
    if (NEXT(pthread_create)(thread, how, run_seated, start)) abort();
    return 0;
}

/* ---- Time and chance. ---- */

static int64_t ahead(clockid_t clock) { return clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE ? DATE : 0; }
static int64_t at(clockid_t clock, const struct timespec *t) { return t->tv_sec * SECOND + t->tv_nsec - ahead(clock); }
static int64_t after_ms(int ms) { return ms < 0 ? NEVER : stage->now + ms * 1000000LL; }

int clock_gettime(clockid_t clock, struct timespec *t) {
    if (!seat) return NEXT(clock_gettime)(clock, t);
    bool of_work = clock == CLOCK_PROCESS_CPUTIME_ID || clock == CLOCK_THREAD_CPUTIME_ID; /* work takes no time */
    int64_t now = of_work ? 0 : (stage->now += READING_NS) + ahead(clock);
    *t = (struct timespec){ now / SECOND, now % SECOND };
    return 0;
}

ssize_t getrandom(void *bytes, size_t size, unsigned flags) {
    if (!seat) return NEXT(getrandom)(bytes, size, flags);
    count_call("getrandom");
    for (size_t i = 0; i < size; i++)
        ((unsigned char *)bytes)[i] = (stage->random = stage->random * 6364136223846793005u + 1442695040888963407u) >> 56;
    return (ssize_t)size;
}

/* ---- Calls that wait. Each counts once, however often it is tried. ---- */

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *t, struct timespec *left) {
    if (!seat) return NEXT(clock_nanosleep)(clock, flags, t, left);
    count_call("sleep");
    return AWAIT(0, flags & TIMER_ABSTIME ? at(clock, t) : stage->now + at(CLOCK_MONOTONIC, t));
}

int epoll_pwait(int poller, struct epoll_event *events, int most, int ms, const sigset_t *mask) {
    if (!seat) return NEXT(epoll_pwait)(poller, events, most, ms, mask);
    count_call("epoll_wait");
    return AWAIT(NEXT(epoll_pwait)(poller, events, most, 0, mask), after_ms(ms));
}

int epoll_wait(int poller, struct epoll_event *events, int most, int ms) { return epoll_pwait(poller, events, most, ms, NULL); }

int poll(struct pollfd *files, nfds_t count, int ms) {
    if (!seat) return NEXT(poll)(files, count, ms);
    count_call("poll");
    return AWAIT(NEXT(poll)(files, count, 0), after_ms(ms));
}

int select(int count, fd_set *in, fd_set *out, fd_set *odd, struct timeval *t) {
    if (!seat) return NEXT(select)(count, in, out, odd, t);
    count_call("select");
    fd_set *sets[] = { in, out, odd }, asked[3];
    for (int i = 0; i < 3; i++)
        if (sets[i]) asked[i] = *sets[i];
    return AWAIT(({
        for (int i = 0; i < 3; i++)
            if (sets[i]) *sets[i] = asked[i];
        NEXT(select)(count, in, out, odd, &(struct timeval){ 0 });
    }), t ? stage->now + t->tv_sec * SECOND + t->tv_usec * 1000 : NEVER);
}

/* Python's locks are semaphores. Sleeping on one is a system call, and so is waking the sleeper. */
static int acquire(sem_t *lock, int64_t deadline) {
    if (sem_trywait(lock) == 0) return 0;
    count_call("futex");
    bool acquired = AWAIT((seat->lock = lock, sem_trywait(lock) == 0), deadline);
    seat->lock = NULL;
    errno = ETIMEDOUT;
    return acquired ? 0 : -1;
}

int sem_wait(sem_t *lock) { return seat ? acquire(lock, NEVER) : NEXT(sem_wait)(lock); }

int sem_clockwait(sem_t *lock, clockid_t clock, const struct timespec *t) {
    return seat ? acquire(lock, at(clock, t)) : NEXT(sem_clockwait)(lock, clock, t);
}

int sem_timedwait(sem_t *lock, const struct timespec *t) { return sem_clockwait(lock, CLOCK_REALTIME, t); }

int sem_post(sem_t *lock) {
    for (int i = 0; seat && i < stage->seats_used; i++)
        if (stage->seats[i].lock == lock && stage->seats[i].pid == seat->pid) {
            stage->seats[i].lock = NULL;
            count_call("futex");
        }
    return NEXT(sem_post)(lock);
}

/* A sync counts, but is not made: the data is thrown away, and every thread would wait for the disk. */
int fsync(int file) { return count_call("fsync"), 0; }
int fdatasync(int file) { return count_call("fdatasync"), 0; }

static void await_file(long file, short event, long flags) {
    if (seat && !(flags & MSG_DONTWAIT) && !(syscall(SYS_fcntl, file, F_GETFL) & O_NONBLOCK))
        AWAIT(NEXT(poll)(&(struct pollfd){ (int)file, event }, 1, 0), NEVER);
}

/* ---- The other system calls that count. All take integers and pointers only, so one signature passes them on. ---- */

#define WRAP(name, before)                                                          \
    long counted_##name(long, long, long, long, long, long) __asm__(#name);         \
    long counted_##name(long a, long b, long c, long d, long e, long f) {           \
        static typeof(counted_##name) *next;                                        \
        if (!next) next = dlsym(RTLD_NEXT, #name);                                  \
        count_call(#name);                                                          \
        before;                                                                     \
        return next(a, b, c, d, e, f);                                              \
    }
#define COUNT(name) WRAP(name, )

WRAP(read, await_file(a, POLLIN, 0)) WRAP(readv, await_file(a, POLLIN, 0)) WRAP(recv, await_file(a, POLLIN, d))
WRAP(recvfrom, await_file(a, POLLIN, d)) WRAP(recvmsg, await_file(a, POLLIN, c)) WRAP(accept4, await_file(a, POLLIN, 0))
WRAP(write, await_file(a, POLLOUT, 0)) WRAP(writev, await_file(a, POLLOUT, 0)) WRAP(send, await_file(a, POLLOUT, d))
WRAP(sendto, await_file(a, POLLOUT, d)) WRAP(sendmsg, await_file(a, POLLOUT, c))
COUNT(socket) COUNT(socketpair) COUNT(connect) COUNT(shutdown) COUNT(getsockopt) COUNT(setsockopt) COUNT(getsockname)
COUNT(getpeername) COUNT(epoll_ctl) COUNT(ioctl) COUNT(fcntl64) COUNT(pipe2) COUNT(dup2) COUNT(open64) COUNT(openat64)
COUNT(close) COUNT(lseek64) COUNT(pread64) COUNT(preadv64v2) COUNT(pwrite64) COUNT(pwritev64) COUNT(pwritev64v2)
COUNT(ftruncate64) COUNT(posix_fallocate64) COUNT(posix_fadvise64) COUNT(stat64)
COUNT(lstat64) COUNT(fstat64) COUNT(fstatat64) COUNT(statvfs64) COUNT(access) COUNT(opendir) COUNT(getcwd) COUNT(chdir)
COUNT(mkdir) COUNT(rename) COUNT(unlink) COUNT(flock) COUNT(getpid) COUNT(getppid) COUNT(kill) COUNT(waitpid)
COUNT(getrusage) COUNT(sigaction) COUNT(pthread_sigmask) COUNT(setitimer) COUNT(sched_yield)
