# One member with its data at the top of a mounted folder. It advertises loopback, and stays down after a crash.
services:
  etcd:
    image: localhost/plain-etcd:1
    command: etcd -advertise-client-urls=http://127.0.0.1:2379 -listen-client-urls http://0.0.0.0:2379 --data-dir /etcd
    volumes: [./volume:/etcd]
