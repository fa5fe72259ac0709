// Runs a program on a simulated disk: each fsync and fdatasync blocks for a fixed time, and does not reach the
// real disk. A seccomp filter intercepts the calls, so this also works for programs that bypass the C library.
//
// Usage: slow_fsync DIRECTORY DELAY_US [PROGRAM ARGUMENT...]
//
// The program keeps this process id, and DIRECTORY/PID holds its `struct status`. Without a program, each byte
// on stdin causes one fdatasync, whose duration is written to stdout as 64 bits of nanoseconds.
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { PENDING_MAX = 256, SECOND = 1000000000 };

// Keep the layout equal to that in slow_disk.rs.
struct status {
    _Atomic uint64_t supervisor;
    _Atomic uint64_t calls;
};

static void require(int ok, const char *failure) {
    if (!ok) {
        perror(failure);
        _exit(1);
    }
}

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (int64_t)time.tv_sec * SECOND + time.tv_nsec;
}

static int intercept(void) {
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog program = {.len = sizeof filter / sizeof *filter, .filter = filter};
    // As with a real fsync, a signal must not restart the wait.
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    require(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0, "cannot set no_new_privs");
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &program);
    require(listener >= 0, "cannot intercept fsync, which needs seccomp and Linux 5.19");
    return listener;
}

// Completes each call after the delay. The calls of different threads overlap.
static void supervise(int listener, int64_t delay, struct status *status) {
    struct {
        uint64_t id;
        int64_t due;
    } pending[PENDING_MAX];
    // A disk does not wait for a CPU. Without the privilege for this, the delay is only less steady.
    sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){.sched_priority = 1});
    for (uint64_t done = 0;;) {
        uint64_t waiting = status->calls - done;
        int64_t left = waiting ? pending[done % PENDING_MAX].due - now() : SECOND;
        struct timespec timeout = {.tv_sec = left / SECOND, .tv_nsec = left % SECOND};
        struct pollfd ready = {.fd = listener, .events = POLLIN};
        struct seccomp_notif call = {0};
        if (left <= 0) {
            struct seccomp_notif_resp response = {.id = pending[done++ % PENDING_MAX].id};
            // This fails only if the caller has been killed.
            ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
        } else if (ppoll(&ready, waiting < PENDING_MAX, &timeout, NULL) > 0 &&
                   ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) == 0) {
            size_t at = status->calls++ % PENDING_MAX;
            pending[at].id = call.id;
            pending[at].due = now() + delay;
        }
    }
}

int main(int argc, char **argv) {
    if (argc < 3) {
        fputs("usage: slow_fsync DIRECTORY DELAY_US [PROGRAM ARGUMENT...]\n", stderr);
        return 2;
    }
    pid_t program = getpid();
    char *path;
    require(asprintf(&path, "%s/%d", argv[1], program) > 0, "cannot allocate a path");
    int file = open(path, O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    require(file >= 0 && ftruncate(file, sizeof(struct status)) == 0, path);
    struct status *status = mmap(NULL, sizeof *status, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    require(status != MAP_FAILED, path);
    int listener = intercept();
    pid_t supervisor = fork();
    require(supervisor >= 0, "cannot start the supervisor");
    if (supervisor == 0) {
        if (prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && getppid() == program) {
            supervise(listener, atoll(argv[2]) * 1000, status);
        }
        return 1;
    }
    status->supervisor = supervisor;
    close(listener);
    if (argc > 3) {
        execvp(argv[3], argv + 3);
        require(0, argv[3]);
    }
    sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){.sched_priority = 1});
    while (getchar() != EOF) {
        int64_t begun = now();
        require(fdatasync(file) == 0, "fdatasync failed");
        int64_t took = now() - begun;
        require(write(STDOUT_FILENO, &took, sizeof took) == sizeof took, "cannot write the duration");
    }
    return 0;
}
