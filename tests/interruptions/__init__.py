"""Sends a signal at each step of each role's start and stop. Start with `trial`, which runs one case.

A step is a system call that changes a file, prints a line, or binds, connects or sends on a socket. A seccomp filter holds the call until
the process has handled the signal. A case passes if the process exits in time with its documented status, the next start becomes healthy
without a command, everything acknowledged is served, and no node logs an ERROR, a timeout or damage.
"""
