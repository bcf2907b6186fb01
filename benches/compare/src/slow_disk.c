// slow-disk SWITCH MILLISECONDS PROGRAM [ARGUMENT...]
//
// Becomes PROGRAM. While the file SWITCH exists, each of its fsync and fdatasync calls waits for MILLISECONDS before
// it runs, and adds a byte to that file. A seccomp filter hands these two calls to a child process. Needs Linux 5.19.

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#ifndef SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
#define SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV (1UL << 5)
#endif

static int listener;
static useconds_t delay_micros;

static void resume(uint64_t call) {
    struct seccomp_notif_resp response = {.id = call, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    // ENOENT: the caller was killed meanwhile.
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response) != 0 && errno != ENOENT) err(1, "resume a sync");
}

static void *resume_later(void *call) {
    usleep(delay_micros);
    resume((uintptr_t)call);
    return NULL;
}

static void supervise(const char *switch_path) {
    for (;;) {
        struct seccomp_notif call = {0};
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) != 0) {
            if (errno == EINTR || errno == ENOENT) continue;
            err(1, "receive a sync");
        }
        int counter = open(switch_path, O_WRONLY | O_APPEND);
        if (counter < 0) {
            resume(call.id);
            continue;
        }
        if (write(counter, ".", 1) != 1) err(1, "count a sync");
        close(counter);
        // A thread for each, so that concurrent syncs do not wait for one another.
        pthread_t thread;
        if ((errno = pthread_create(&thread, NULL, resume_later, (void *)(uintptr_t)call.id))) err(1, "delay a sync");
        pthread_detach(thread);
    }
}

int main(int argc, char **argv) {
    if (argc < 4) errx(2, "expected SWITCH MILLISECONDS PROGRAM [ARGUMENT...]");
    delay_micros = 1000 * atoi(argv[2]);

    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {.len = sizeof rules / sizeof *rules, .filter = rules};
    // Without the second flag, each signal of Go's runtime would start the delay again.
    unsigned long flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0) err(1, "give up new privileges");
    listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (listener < 0) err(1, "install the seccomp filter, which needs Linux 5.19");

    // The parent becomes the program, which thus has the process id that our caller knows.
    pid_t parent = getpid(), child = fork();
    if (child < 0) err(1, "fork");
    if (child == 0) {
        if (prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && getppid() == parent) supervise(argv[1]);
        return 1;
    }
    execvp(argv[3], argv + 3);
    err(1, "start %s", argv[3]);
}
