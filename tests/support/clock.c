/* Preloaded into a program: shifts its wall clock by the seconds in the file $CLOCK_OFFSET (an int64, read live).
 *
 * Time namespaces leave the wall clock alone, and libfaketime leaves the kernel's packet timestamps alone; this shifts
 * both. With $CLOCK_FILES_SINCE, metlog also sees shifted times on the files that were written since that real second. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <threads.h>
#include <time.h>
#include <unistd.h>

/* The function that this library hides. It is looked up on first use, which may come before any constructor. */
#define REAL(name)                                     \
    ({                                                 \
        static __typeof__(name) *hidden;               \
        if (!hidden) hidden = dlsym(RTLD_NEXT, #name); \
        hidden;                                        \
    })

/* A deadline beyond this second is on the wall clock: the monotonic clock would need 31 years of uptime to reach it. */
#define WALL_SECONDS_MIN 1000000000

static int64_t offset(void) {
    static volatile int64_t *mapped;
    if (!mapped) {
        int file = open(getenv("CLOCK_OFFSET"), O_RDONLY | O_CLOEXEC);
        void *memory = mmap(NULL, sizeof *mapped, PROT_READ, MAP_SHARED, file, 0);
        if (memory == MAP_FAILED) abort();
        close(file);
        mapped = memory;
    }
    return *mapped;
}

static int (*real_clock_gettime)(clockid_t, struct timespec *);
static int64_t files_since = INT64_MAX;

/* Maps the offset before the program can clear its environment, change its user or enter a sandbox. */
__attribute__((constructor)) static void start(void) {
    offset();
    real_clock_gettime = REAL(clock_gettime);
    /* Other programs keep the real times of files, by which Python, Java and Chromium validate their caches. */
    const char *since = getenv("CLOCK_FILES_SINCE");
    if (since && strncmp(program_invocation_short_name, "metlog", strlen("metlog")) == 0) files_since = atoll(since);
}

/* Reading the clock. */

int clock_gettime(clockid_t clock, struct timespec *time) {
    /* An allocator may read the clock while it starts, and `dlsym` may allocate. */
    int status = real_clock_gettime ? real_clock_gettime(clock, time) : syscall(SYS_clock_gettime, clock, time);
    if (status == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) time->tv_sec += offset();
    return status;
}

static struct timespec now(void) {
    struct timespec time;
    clock_gettime(CLOCK_REALTIME, &time);
    return time;
}

int gettimeofday(struct timeval *time, void *zone) {
    struct timespec exact = now();
    TIMESPEC_TO_TIMEVAL(time, &exact);
    if (zone) memset(zone, 0, sizeof(struct timezone));
    return 0;
}

time_t time(time_t *copy) {
    time_t seconds = now().tv_sec;
    if (copy) *copy = seconds;
    return seconds;
}

int timespec_get(struct timespec *time, int base) {
    if (base != TIME_UTC) return 0;
    *time = now();
    return base;
}

/* Timed waits. The kernel compares a deadline with the real clock, so a shifted one would end at once, or never. */

static struct timespec real_deadline(const struct timespec *deadline) {
    struct timespec real = *deadline;
    bool is_forever = real.tv_sec > INT64_MAX / 2;
    if (real.tv_sec > WALL_SECONDS_MIN && !is_forever) real.tv_sec -= offset();
    return real;
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
    struct timespec real = real_deadline(deadline);
    /* Before glibc 2.36, `dlsym` finds an obsolete version of this function, so another one stands in for it. */
    clockid_t clock = deadline->tv_sec > WALL_SECONDS_MIN ? CLOCK_REALTIME : CLOCK_MONOTONIC;
    return pthread_cond_clockwait(condition, mutex, clock, &real);
}

int cnd_timedwait(cnd_t *condition, mtx_t *mutex, const struct timespec *deadline) {
    struct timespec real = real_deadline(deadline);
    return REAL(cnd_timedwait)(condition, mutex, &real);
}

int sem_timedwait(sem_t *semaphore, const struct timespec *deadline) {
    struct timespec real = real_deadline(deadline);
    return REAL(sem_timedwait)(semaphore, &real);
}

/* The kernel's packet timestamps. */

static void shift_arrival(struct msghdr *message) {
    for (struct cmsghdr *part = CMSG_FIRSTHDR(message); part; part = CMSG_NXTHDR(message, part)) {
        int type = part->cmsg_type;
        bool is_time = type == SCM_TIMESTAMP || type == SCM_TIMESTAMPNS || type == SCM_TIMESTAMPING;
        /* Each of the three begins with its seconds, unless the caller's buffer has cut them off. */
        if (part->cmsg_level == SOL_SOCKET && is_time && part->cmsg_len >= CMSG_LEN(sizeof(time_t)))
            *(time_t *)CMSG_DATA(part) += offset();
    }
}

ssize_t recvmsg(int fd, struct msghdr *message, int flags) {
    ssize_t length = REAL(recvmsg)(fd, message, flags);
    if (length >= 0) shift_arrival(message);
    return length;
}

int recvmmsg(int fd, struct mmsghdr *messages, unsigned capacity, int flags, struct timespec *timeout) {
    int count = REAL(recvmmsg)(fd, messages, capacity, flags, timeout);
    for (int nth = 0; nth < count; nth++) shift_arrival(&messages[nth].msg_hdr);
    return count;
}

/* The times of files, which Rust reads with `statx` and sets with `futimens`. */

int statx(int directory, const char *path, int flags, unsigned mask, struct statx *file) {
    int status = syscall(SYS_statx, directory, path, flags, mask, file);
    if (status != 0) return status;
    struct statx_timestamp *times[] = {&file->stx_atime, &file->stx_btime, &file->stx_ctime, &file->stx_mtime};
    for (size_t nth = 0; nth < sizeof times / sizeof *times; nth++)
        if (times[nth]->tv_sec >= files_since) times[nth]->tv_sec += offset();
    return 0;
}

int futimens(int fd, const struct timespec times[2]) {
    if (!times) return REAL(futimens)(fd, NULL);
    struct timespec real[2] = {times[0], times[1]};
    for (int nth = 0; nth < 2; nth++)
        if (real[nth].tv_sec - offset() >= files_since) real[nth].tv_sec -= offset();
    return REAL(futimens)(fd, real);
}
