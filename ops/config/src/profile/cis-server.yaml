# Defaults of servers under --profile cis, with the benchmark's items.
audit-log-maxage: 30 # 1.2.17
audit-log-maxbackup: 10 # 1.2.18
audit-log-maxsize: 100 # 1.2.19
service-account-extend-token-expiration: false # 1.2.30
terminated-pod-gc-threshold: 1000 # 1.3.1
tls-min-version: VersionTLS12
tls-cipher-suites: # 1.2.29
- TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
- TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
- TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
- TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
- TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
- TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
