/* report-calls SOCKET PROGRAM [ARGUMENT...]
 *
 * Becomes PROGRAM, whose system calls below wait until the process at the Unix socket SOCKET lets them continue. That process gets
 * the descriptor of a seccomp filter (seccomp_unotify(2), Linux 5.5), and the numbers and names of the calls. It needs no privilege.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <unistd.h>

#define CALL(name) {SYS_##name, #name}
#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define REPORT BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF)
#define ALLOW BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)

/* The first two are reported only with certain arguments. */
static const struct { int number; const char *name; } CALLS[] = {
  CALL(openat), CALL(recvfrom), CALL(write), CALL(writev), CALL(pwrite64), CALL(pwritev), CALL(pwritev2), CALL(ftruncate),
  CALL(fallocate), CALL(mkdirat), CALL(renameat2), CALL(unlinkat), CALL(bind), CALL(connect), CALL(sendto),
#ifdef SYS_renameat
  CALL(renameat),
#endif
#ifdef SYS_rename
  CALL(mkdir), CALL(rename), CALL(rmdir), CALL(unlink),
#endif
};
enum { COUNT = sizeof CALLS / sizeof *CALLS, CONDITIONAL = 2 };

static void die(const char *what) {
  perror(what);
  _exit(125);
}

static int install_filter(void) {
  struct sock_filter code[12 + 2 * COUNT] = {
    LOAD(nr),
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_openat, 0, 4), LOAD(args[2]), BPF_JUMP(BPF_JMP | BPF_JSET | BPF_K, O_CREAT, 0, 1), REPORT, ALLOW,
    /* The thread that handles signals waits for the next one by receiving one byte. */
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_recvfrom, 0, 4), LOAD(args[2]), BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, 1, 0, 1), REPORT, ALLOW,
  };
  unsigned short length = 11;
  for (int i = CONDITIONAL; i < COUNT; i++) {
    code[length++] = (struct sock_filter)BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, CALLS[i].number, 0, 1);
    code[length++] = (struct sock_filter)REPORT;
  }
  code[length++] = (struct sock_filter)ALLOW;
  if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)) die("no_new_privs");
  int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &(struct sock_fprog){length, code});
  if (listener < 0) die("seccomp");
  return listener;
}

int main(int count, char **arguments) {
  if (count < 3) {
    fputs("usage: report-calls SOCKET PROGRAM [ARGUMENT...]\n", stderr);
    return 2;
  }
  struct sockaddr_un address = {.sun_family = AF_UNIX};
  snprintf(address.sun_path, sizeof address.sun_path, "%s", arguments[1]);
  int peer = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);
  if (connect(peer, (struct sockaddr *)&address, sizeof address)) die(arguments[1]);

  char names[32 * COUNT];
  struct iovec text = {names, 0};
  for (int i = 0; i < COUNT; i++) text.iov_len += sprintf(names + text.iov_len, "%d=%s ", CALLS[i].number, CALLS[i].name);
  int listener = install_filter();
  _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof listener)] = {0};
  struct msghdr message = {.msg_iov = &text, .msg_iovlen = 1, .msg_control = control, .msg_controllen = sizeof control};
  struct cmsghdr *header = CMSG_FIRSTHDR(&message);
  *header = (struct cmsghdr){.cmsg_len = CMSG_LEN(sizeof listener), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
  memcpy(CMSG_DATA(header), &listener, sizeof listener);
  if (sendmsg(peer, &message, 0) < 0) die("sendmsg");
  execv(arguments[2], arguments + 2);
  die(arguments[2]);
}
