# `make run` in a container, for macOS and Windows: docker compose up
services:
  carillon:
    build: .devcontainer
    init: true
    working_dir: /source
    volumes:
      - .:/source:z
      - cache:/cache
    # Development mode has no authentication, so only this machine may connect.
    ports:
      - 127.0.0.1:7401-7403:17401-17403
      - 127.0.0.1:7601-7603:17601-17603
      - 127.0.0.1:7801-7803:17801-17803
    # The nodes listen only on the container's loopback address, which published ports do not reach.
    command:
      - bash
      - -c
      - |
        for port in 7{4,6,8}0{1,2,3}; do
            socat "TCP-LISTEN:1$$port,fork,reuseaddr,nodelay" "TCP:127.0.0.1:$$port,nodelay" 2>/dev/null &
        done
        exec make run
    stop_grace_period: 45s
volumes:
  cache:
