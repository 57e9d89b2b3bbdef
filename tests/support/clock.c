/* Preloaded into a program: shifts its wall clock by the seconds in the file $CLOCK_OFFSET (an int64, read live).
 * Time namespaces leave the wall clock alone, and libfaketime leaves the kernel's packet timestamps alone; this shifts both. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <time.h>

static volatile int64_t *offset;
static int (*real_clock_gettime)(clockid_t, struct timespec *);
static ssize_t (*real_recvmsg)(int, struct msghdr *, int);

__attribute__((constructor)) static void start(void) {
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    real_recvmsg = dlsym(RTLD_NEXT, "recvmsg");
    offset = mmap(NULL, sizeof *offset, PROT_READ, MAP_SHARED, open(getenv("CLOCK_OFFSET"), O_RDONLY), 0);
    if (offset == MAP_FAILED) abort();
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int status = real_clock_gettime(clock, time);
    if (status == 0 && clock == CLOCK_REALTIME) time->tv_sec += *offset;
    return status;
}

ssize_t recvmsg(int fd, struct msghdr *message, int flags) {
    ssize_t length = real_recvmsg(fd, message, flags);
    if (length < 0) return length;
    for (struct cmsghdr *part = CMSG_FIRSTHDR(message); part; part = CMSG_NXTHDR(message, part))
        if (part->cmsg_level == SOL_SOCKET && part->cmsg_type == SCM_TIMESTAMPING)
            ((struct timespec *)CMSG_DATA(part))->tv_sec += *offset;
    return length;
}
