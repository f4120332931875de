//! The errors E2xxx, which concern this machine's kernel, resource limits and processors.

use super::entries;

entries! {
    RING_MISSING { code: "E2101", title: "the kernel has no io_uring", exit: Environment,
        fix: ["use a Linux kernel of version 5.8 or later, built with CONFIG_IO_URING",
              "or run with --io threads, which needs no io_uring"],
        explanation: "io_uring_setup answered ENOSYS: the kernel is older than io_uring, was built without it, or a sandbox does \
            not support it. The default driver (--io glommio) submits all disk and network work through io_uring. The \
            portable driver (--io threads) does the same work with plain threads, more slowly, with the same guarantees \
            and the same files." }
    RING_DISABLED_BY_SYSCTL { code: "E2102", title: "io_uring is disabled by a kernel setting", exit: Environment,
        fix: ["sudo sysctl kernel.io_uring_disabled=0",
              "or run with --io threads, which needs no io_uring"],
        explanation: "The setting kernel.io_uring_disabled is 2 (nobody may use io_uring) or 1 (only privileged \
            processes and the group in kernel.io_uring_group may). Some distributions ship it that way. To \
            keep a change over a restart, write it to a file in /etc/sysctl.d." }
    RING_TOO_OLD { code: "E2103", title: "the kernel's io_uring lacks operations", exit: Environment,
        fix: ["use a Linux kernel of version 5.8 or later",
              "or run with --io threads, which needs no io_uring"],
        explanation: "An io_uring instance could be created, but the kernel does not support every operation that the log \
            and the sockets need. Quorate probes the operations and ignores the kernel's version, because distributions \
            backport features." }
    RING_BLOCKED_BY_SECCOMP { code: "E2104", title: "io_uring is blocked by seccomp", exit: Environment,
        fix: ["allow io_uring_setup, io_uring_enter and io_uring_register in the container's seccomp profile",
              "or, without changing the container:  --io threads"],
        explanation: "io_uring_setup returned EPERM although kernel.io_uring_disabled is 0, so a seccomp filter rejects the \
            call. The default profiles of Docker (since version 25), of containerd and of several orchestrators do that. \
            Give the container a profile that allows the three io_uring calls. Disabling seccomp entirely \
            (seccomp=unconfined) allows more than is needed. The portable driver (--io threads) works under the default \
            profiles." }
    LOCKED_MEMORY { code: "E2105", title: "too little memory may be locked", exit: Environment,
        fix: ["in the systemd unit:  LimitMEMLOCK=infinity",
              "or in the shell, before the start:  ulimit -l unlimited"],
        explanation: "With --io glommio a process must be allowed to lock 512 KiB of memory for its rings (RLIMIT_MEMLOCK), \
            and more for the log's registered write buffers. With less than 512 KiB glommio cannot start, and a node that \
            was started without --io falls back to plain threads. With too little for the buffers, they stay unregistered \
            and every write is slower. Containers often set a limit of 64 KiB." }
    OPEN_FILES { code: "E2106", title: "too few files may be open", exit: Environment,
        fix: ["in the systemd unit:  LimitNOFILE=1048576",
              "or in the shell, before the start:  ulimit -n 1048576"],
        explanation: "Every connection and every log segment needs a file descriptor. A node raises its limit \
            (RLIMIT_NOFILE) to the highest allowed value. At that limit, new connections wait until others are closed, and \
            the log cannot open its next segment." }
    TOO_FEW_CORES { code: "E2107", title: "the machine has too few cores", exit: Environment,
        fix: ["start the node with fewer --cores, or give the process more processors (cgroup cpuset, taskset)"],
        explanation: "Quorate pins one thread to each processor that --cpus lists, and two threads on the same processor \
            would wait for each other. Without --cpus, a node that has more cores than processors leaves its threads \
            unpinned, which works but is slower. Only the processors that cpusets and affinity masks allow to the process \
            count, although --cpus may also name isolated ones (isolcpus)." }
    NO_UNNAMED_FILES { code: "E2108", title: "the folder for accounts cannot be used", exit: Environment,
        fix: ["give --accounts-dir an existing folder with free space, writable by this user",
              "its file system must support unnamed files: ext4, XFS, btrfs or ZFS",
              "or leave --accounts-dir out: accounts then stay in memory"],
        explanation: "With --accounts-dir, accounts are kept in unnamed files (O_TMPFILE), whose space is preallocated \
            (fallocate) if the file system supports that. The files are mapped into memory, so that the kernel keeps only \
            the pages in use there. The node could not create, fill or map a test file in that folder." }
    MAPPINGS { code: "E2109", title: "the process is out of memory mappings or of memory", exit: Environment,
        fix: ["sudo sysctl -w vm.max_map_count=16777216,  and put that setting into /etc/sysctl.d",
              "lift a limit of the address space:  LimitAS=infinity in the systemd unit, or  ulimit -v unlimited",
              "or give the machine more memory"],
        explanation: "Every chapter and every sealed segment is mapped into memory. The kernel refuses a mapping with the same \
            error when the process has too many, and when it has too little address space or memory. No file is \
            damaged and none was removed: the node starts once the limit is raised." }
}
