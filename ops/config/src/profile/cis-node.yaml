# Defaults of all hosts under --profile cis, with the benchmark's items.
seccomp-default: true # 4.2.14
