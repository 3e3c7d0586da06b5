# The playbook of clients.rs. It gets the variables manager, worker, address and release.
- hosts: localhost
  gather_facts: false
  module_defaults:
    group/community.docker.docker:
      docker_host: "unix://{{ manager }}"
  tasks:
    - name: Create the cluster
      community.docker.docker_swarm:
        advertise_addr: "{{ address }}"
        listen_addr: eth0:2377
        task_history_retention_limit: 3
      register: swarm

    - name: Join the worker
      community.docker.docker_swarm:
        docker_host: "unix://{{ worker }}"
        state: join
        join_token: "{{ swarm.swarm_facts.JoinTokens.Worker }}"
        remote_addrs: ["{{ address }}:2377"]

    - name: Label the worker
      community.docker.docker_node:
        hostname: n2
        labels: {zone: east}

    - name: Create a network
      community.docker.docker_network:
        name: front
        driver: overlay
        attachable: true
        labels: {team: shop}
        ipam_config: [{subnet: 10.9.0.0/24}]

    - name: Create a secret
      community.docker.docker_secret:
        name: password
        data: hidden

    - name: Create a config
      community.docker.docker_config:
        name: greeting
        data: hello

    - name: Create or update a service
      community.docker.docker_swarm_service:
        name: web
        image: busybox:latest
        command: [sleep, "900"]
        stop_signal: SIGKILL
        replicas: 2
        env: {RELEASE: "{{ release }}"}
        networks: [front]
        secrets: [{secret_name: password}]
        configs: [{config_name: greeting, filename: /greeting}]
        mounts: [{type: tmpfs, target: /scratch}]
        publish: [{published_port: 8080, target_port: 80}]
        limits: {memory: 64M}
        healthcheck: {test: [CMD, "true"], interval: 1s}
        placement: {constraints: [node.labels.zone==east]}
        restart_config: {condition: any, delay: 1s}
        update_config: {parallelism: 2, order: start-first, monitor: 1s}

    - name: Deploy a stack
      community.docker.docker_stack:
        name: shop
        resolve_image: never
        compose:
          - version: "3.8"
            services:
              cart:
                image: busybox:latest
                command: [sleep, "900"]
                stop_signal: SIGKILL
                networks: [default, front]
            networks:
              front: {external: true}

    - name: Remove everything
      tags: [never, remove]
      block:
        - community.docker.docker_stack: {name: shop, state: absent}
        - community.docker.docker_swarm_service: {name: web, state: absent}
        - community.docker.docker_secret: {name: password, state: absent}
        - community.docker.docker_config: {name: greeting, state: absent}
        - community.docker.docker_network: {name: front, state: absent}
        - community.docker.docker_swarm: {docker_host: "unix://{{ worker }}", state: absent}
