# `make run` in a container, for macOS and Windows: docker compose up
services:
  carillon:
    build: .devcontainer
    init: true
    working_dir: /source
    volumes:
      - .:/source:z
      - cache:/cache
    environment:
      CARILLON_DEV_LISTEN: container
    # Development mode has no authentication, so only this machine may connect.
    ports:
      - 127.0.0.1:7401-7403:7401-7403
      - 127.0.0.1:7601-7603:7601-7603
      - 127.0.0.1:7701-7703:7701-7703
      - 127.0.0.1:7801-7803:7801-7803
    command: make run
    # Longer than `carillon dev` waits for nodes with the most streams. Usually a stop takes seconds.
    stop_grace_period: 2545s
volumes:
  cache:
