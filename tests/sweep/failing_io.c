/* A disk on which some files fail:  failing-io RULES PROGRAM [ARGUMENT...]
 *
 * Becomes PROGRAM, whose reads, writes and syncs of files fail as the file RULES says at that moment. Each of its lines is an errno
 * and a pattern of paths. ENOSPC spares reads. The first refused call is noted on standard error.
 *
 * Semel makes most of these calls without the C library, so LD_PRELOAD would not see them. A seccomp filter hands them to a child
 * process instead (seccomp_unotify(2), Linux 5.5), which ends with PROGRAM. That needs no privilege.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#define COUNT(array) (sizeof(array) / sizeof *(array))

static const int READS[] = {SYS_read, SYS_pread64, SYS_preadv, SYS_preadv2, SYS_sendfile};
static const int WRITES[] = {SYS_write, SYS_pwrite64, SYS_pwritev, SYS_pwritev2, SYS_fallocate, SYS_fsync, SYS_fdatasync};

static void die(const char *what) {
  fprintf(stderr, "failing-io: %s: %s\n", what, strerror(errno));
  _exit(125);
}

/* The errno that this call gets, or 0. */
static int refusal(int rules, const struct seccomp_notif *call) {
  static int has_refused;
  char text[8192], link[64], path[PATH_MAX];
  ssize_t length = pread(rules, text, sizeof text - 1, 0);
  if (length <= 0) return 0;
  text[length] = 0;
  snprintf(link, sizeof link, "/proc/%u/fd/%d", call->pid, (int)call->data.args[call->data.nr == SYS_sendfile]);
  if ((length = readlink(link, path, sizeof path - 1)) <= 0) return 0;
  path[length] = 0;
  int is_read = 0;
  for (size_t i = 0; i < COUNT(READS); i++) is_read |= call->data.nr == READS[i];
  for (char *line = strtok(text, "\n"); line; line = strtok(nullptr, "\n")) {
    char *pattern;
    int error = strtol(line, &pattern, 10);
    if (*pattern != ' ' || (error == ENOSPC && is_read) || fnmatch(pattern + 1, path, 0)) continue;
    if (!has_refused++) fprintf(stderr, "failing-io: refused system call %d on %s\n", call->data.nr, path);
    return error;
  }
  return 0;
}

static void serve(int listener, int rules) {
  struct pollfd waiting = {.fd = listener, .events = POLLIN};
  while (poll(&waiting, 1, -1) > 0 && waiting.revents & POLLIN) {
    struct seccomp_notif call = {0};
    /* Either call fails if a signal has interrupted the caller meanwhile. */
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call)) continue;
    int error = refusal(rules, &call);
    struct seccomp_notif_resp response = {.id = call.id, .error = -error, .flags = error ? 0 : SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
  }
}

static int install_filter(void) {
  enum { CALLS = COUNT(READS) + COUNT(WRITES) };
  struct sock_filter steps[CALLS + 3] = {BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr))};
  for (size_t i = 0; i < CALLS; i++) {
    int number = i < COUNT(READS) ? READS[i] : WRITES[i - COUNT(READS)];
    steps[1 + i] = (struct sock_filter)BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, number, CALLS - i, 0);
  }
  steps[CALLS + 1] = (struct sock_filter)BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW);
  steps[CALLS + 2] = (struct sock_filter)BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF);
  struct sock_fprog filter = {.len = COUNT(steps), .filter = steps};
  if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)) die("no_new_privs");
  int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
  if (listener < 0) die("seccomp");
  return listener;
}

int main(int count, char **arguments) {
  if (count < 3) {
    fputs("usage: failing-io RULES PROGRAM [ARGUMENT...]\n", stderr);
    return 2;
  }
  int pair[2], listener, rules = open(arguments[1], O_RDONLY | O_CLOEXEC);
  if (rules < 0) die(arguments[1]);
  if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair)) die("socketpair");
  char byte = 0;
  _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof listener)] = {0};
  struct iovec part = {&byte, 1};
  struct msghdr message = {.msg_iov = &part, .msg_iovlen = 1, .msg_control = control, .msg_controllen = sizeof control};
  struct cmsghdr *header = CMSG_FIRSTHDR(&message);

  pid_t child = fork();
  if (child < 0) die("fork");
  close(pair[child == 0]);
  if (child == 0) {
    if (recvmsg(pair[0], &message, 0) != 1) return 1;
    memcpy(&listener, CMSG_DATA(header), sizeof listener);
    serve(listener, rules);
    return 0;
  }
  listener = install_filter();
  *header = (struct cmsghdr){.cmsg_len = CMSG_LEN(sizeof listener), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
  memcpy(CMSG_DATA(header), &listener, sizeof listener);
  if (sendmsg(pair[1], &message, 0) != 1) die("sendmsg");
  execv(arguments[2], arguments + 2);
  die(arguments[2]);
}
