/*
 * A library for LD_PRELOAD that imitates a network. Compile it with -DDELAY_MS=0.5.
 *
 * The kernel notes when bytes reach a TCP socket, and their reader sleeps until they are DELAY_MS old. So messages
 * that travel at the same time share their wait, and no relay competes for the cores.
 */
#define _GNU_SOURCE
#undef _FORTIFY_SOURCE /* it has its own read and recv */
#include <errno.h>
#include <netinet/in.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <time.h>

#define NS_PER_MS 1000000
#define NS_PER_S 1000000000

/* Ask for the times of arrival, if this is a TCP socket. */
static bool note_arrivals(int descriptor) {
    int protocol, on = 1;
    socklen_t length = sizeof protocol;
    if (getsockopt(descriptor, SOL_SOCKET, SO_PROTOCOL, &protocol, &length) || protocol != IPPROTO_TCP) return false;
    return !setsockopt(descriptor, SOL_SOCKET, SO_TIMESTAMPNS, &on, sizeof on);
}

static void await_delivery(const struct timespec *arrival) {
    int64_t ns = arrival->tv_nsec + (int64_t)(DELAY_MS * NS_PER_MS);
    struct timespec delivery = {arrival->tv_sec + ns / NS_PER_S, ns % NS_PER_S};
    while (clock_nanosleep(CLOCK_REALTIME, TIMER_ABSTIME, &delivery, NULL) == EINTR) continue;
}

static ssize_t receive_late(int descriptor, struct iovec *into, int flags) {
    _Alignas(struct cmsghdr) char notes[CMSG_SPACE(sizeof(struct timespec))];
    struct msghdr header = {.msg_iov = into, .msg_iovlen = 1, .msg_control = notes, .msg_controllen = sizeof notes};
    ssize_t received = recvmsg(descriptor, &header, flags);
    struct cmsghdr *arrival = CMSG_FIRSTHDR(&header);
    if (received > 0 && arrival) await_delivery((struct timespec *)CMSG_DATA(arrival));
    return received;
}

ssize_t recv(int descriptor, void *buffer, size_t length, int flags) {
    if (!note_arrivals(descriptor)) return recvfrom(descriptor, buffer, length, flags, NULL, NULL);
    return receive_late(descriptor, &(struct iovec){buffer, length}, flags);
}

ssize_t read(int descriptor, void *buffer, size_t length) {
    struct iovec into = {buffer, length};
    return note_arrivals(descriptor) ? receive_late(descriptor, &into, 0) : readv(descriptor, &into, 1);
}
