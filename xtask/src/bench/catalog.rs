//! The benchmarks whose figures are published, in the order of `design/performance.md`.

use super::table::Table;

/// Commands, and how their reports become tables.
pub(super) struct Benchmark {
    /// The name for `--only`, and of its block in the pages.
    pub(super) name: &'static str,
    /// Shell commands that print JSON. A word `FULL|QUICK` depends on `--quick`, and `ROUNDS` is
    /// the value of `--rounds`. `$PROGRAMS` is the directory of the build.
    pub(super) commands: &'static [&'static str],
    pub(super) tables: &'static [Table],
}

pub(super) const BENCHMARKS: &[Benchmark] = &[
    Benchmark {
        name: "failover",
        commands: &["integration/bench/failover.py $PROGRAMS ROUNDS"],
        tables: &[Table {
            rows: &["/rows"],
            columns: &[
                ("Fault of the leader", "/fault", 0),
                ("Time until", "/until", 0),
                ("swarmd (s)", "/secs", 2),
                ("Docker Swarm (s)", "/peer_secs", 2),
            ],
        }],
    },
    Benchmark {
        name: "replicated-failover",
        commands: &["integration/bench/replicated_failover.py $PROGRAMS ROUNDS"],
        tables: &[
            Table {
                rows: &["/database"],
                columns: &[
                    ("Time from the power cut of the database until", "/step", 0),
                    ("Its machine was a follower (s)", "/follower_secs", 2),
                    ("Its machine was the leader (s)", "/leader_secs", 2),
                ],
            },
            Table {
                rows: &["/worker"],
                columns: &[
                    ("Time from the power cut of the worker until", "/step", 0),
                    ("Its machine was a follower (s)", "/follower_secs", 2),
                    ("Its machine was the leader (s)", "/leader_secs", 2),
                ],
            },
        ],
    },
    Benchmark {
        name: "slow",
        commands: &["integration/bench/slow.py $PROGRAMS --json --rows all|replica --pauses 100"],
        tables: &[Table {
            rows: &["/rows"],
            columns: &[
                ("Fault", "/fault", 0),
                ("Target", "/target", 0),
                ("swarmd", "/ours", 0),
                ("Docker Swarm", "/peers", 0),
            ],
        }],
    },
    Benchmark {
        name: "deploy",
        commands: &["integration/bench/deploy.py $PROGRAMS ROUNDS"],
        tables: &[Table {
            rows: &["/rows"],
            columns: &[
                ("Step", "/step", 0),
                ("swarmd (s)", "/secs", 1),
                ("Docker Compose (s)", "/peer_secs", 1),
                ("Target (s)", "/target_secs", 1),
            ],
        }],
    },
    Benchmark {
        name: "containers",
        commands: &[
            "integration/rig/hosts.sh with 1 integration/rig/hosts.sh exec 1 swarm-bench docker \
             --containers 50|4 --rounds ROUNDS",
        ],
        tables: &[Table {
            rows: &["/rounds"],
            columns: &[
                ("Containers", "/containers", 0),
                ("Service (s)", "/service_secs", 2),
                ("Engine alone (s)", "/floor_secs", 2),
                ("Ratio", "/ratio", 2),
            ],
        }],
    },
    Benchmark {
        name: "push",
        commands: &["swarm-bench push --mib 50,500|5"],
        tables: &[Table {
            rows: &[""],
            columns: &[
                ("Layer (MiB)", "/mib", 0),
                ("Push (s)", "/push_secs", 2),
                ("Save and load (s)", "/save_load_secs", 2),
                ("Client's memory (MiB)", "/client_peak_mib", 0),
                ("Manager's memory (MiB)", "/manager_peak_mib", 0),
            ],
        }],
    },
    Benchmark {
        name: "networks",
        commands: &["integration/rig/beside-docker.py $PROGRAMS 31|1 json"],
        tables: &[Table {
            rows: &["/rows"],
            columns: &[
                ("Route", "/route", 0),
                ("Throughput (Gb/s)", "/gbit", 1),
                ("Ratio", "/gbit_ratio", 2),
                ("Connections/s", "/connections", 0),
                ("Ratio", "/connections_ratio", 2),
            ],
        }],
    },
    Benchmark {
        name: "encryption",
        commands: &["swarm-bench encryption --turns 5|1"],
        tables: &[Table {
            rows: &[],
            columns: &[
                ("Plain (Gb/s)", "/plain_gbit", 1),
                ("Encrypted (Gb/s)", "/encrypted_gbit", 2),
                ("Bare tunnel (Gb/s)", "/bare_gbit", 2),
                ("Ratio to the tunnel", "/ratio", 2),
            ],
        }],
    },
    Benchmark {
        name: "ingress",
        commands: &[
            "swarm-bench ingress --requests 40000|800 --rounds ROUNDS --connections 10000|100 \
             --route-hundreds 10|1",
        ],
        tables: &[
            Table {
                rows: &["/proxies"],
                columns: &[
                    ("Proxy", "/name", 0),
                    ("CPU per request (µs)", "/median_micros", 1),
                    ("Idle memory (MiB)", "/idle/private_mib", 1),
                    ("Open connections", "/connections", 0),
                    ("Memory with them (MiB)", "/crowded/private_mib", 0),
                ],
            },
            Table {
                rows: &[],
                columns: &[
                    ("Routes", "/route_change/routes", 0),
                    ("Changes", "/route_change/changes", 0),
                    ("Median time of a change (ms)", "/route_change/times/p50_ms", 0),
                    ("Dropped connections", "/route_change/dropped_connections", 0),
                    ("Failed requests", "/route_change/failed_requests", 0),
                ],
            },
        ],
    },
    Benchmark {
        name: "move",
        commands: &[
            "swarm-bench move --files 64|1 --mbit 1000",
            "swarm-bench move --files 64|1 --mbit 0",
        ],
        tables: &[Table {
            rows: &[],
            columns: &[
                ("Volume (MiB)", "/mib", 0),
                ("Link limit (Mb/s)", "/mbit", 0),
                ("Move (s)", "/move_secs", 1),
                ("rsync (s)", "/rsync_secs", 1),
                ("Ratio", "/ratio", 2),
                ("Task stopped (s)", "/stop_secs", 1),
                ("Daemons' memory (MiB)", "/daemon_peak_mib", 0),
            ],
        }],
    },
    Benchmark {
        name: "conversion",
        commands: &["integration/bench/conversion.py $PROGRAMS 5120|64"],
        tables: &[Table {
            rows: &["/rows"],
            columns: &[
                ("Operation", "/operation", 0),
                ("Duration (s)", "/secs", 1),
                ("Task stopped (s)", "/stopped_secs", 2),
            ],
        }],
    },
    Benchmark {
        name: "upgrade-snapshot",
        commands: &["swarm-bench upgrade-snapshot --mib 1024|8 --rounds ROUNDS"],
        tables: &[Table {
            rows: &[""],
            columns: &[
                ("Volume (MiB)", "/mib", 0),
                ("Data", "/data", 0),
                ("Downtime without (s)", "/plain_secs", 2),
                ("With a snapshot (s)", "/snapshot_secs", 2),
                ("Added (s)", "/added_secs", 2),
            ],
        }],
    },
    Benchmark {
        name: "snapshot",
        commands: &["swarm-bench snapshot --files 4,64|1 --small-files 100000|100"],
        tables: &[Table {
            rows: &[""],
            columns: &[
                ("Volume (MiB)", "/mib", 0),
                ("Files", "/files", 0),
                ("Backup (s)", "/backup_secs", 1),
                ("Pause (s)", "/pause_secs", 2),
                ("Agent's memory (MiB)", "/agent_peak_mib", 0),
            ],
        }],
    },
    Benchmark {
        name: "writes",
        commands: &["swarm-bench writes --clients 256|16 --seconds 10|1 --peer etcd"],
        tables: &[Table {
            rows: &[],
            columns: &[
                ("Writes/s", "/writes_per_sec", 0),
                ("Median latency (ms)", "/p50_ms", 1),
                ("CPU per write (µs)", "/managers_cpu_us", 0),
                ("etcd's writes/s", "/etcd/writes_per_sec", 0),
                ("Ratio", "/times_etcd", 2),
                ("etcd's version", "/etcd/version", 0),
            ],
        }],
    },
    Benchmark {
        name: "sealing",
        commands: &["swarm-bench sealing --turns 200|2 --bytes 1024"],
        tables: &[Table {
            rows: &[],
            columns: &[
                ("Plaintext (µs)", "/clear_us", 0),
                ("Encrypted (µs)", "/sealed_us", 0),
                ("Added (%)", "/added_percent", 1),
                ("Cipher alone (µs)", "/cipher_us", 1),
            ],
        }],
    },
    Benchmark {
        name: "converge",
        commands: &["swarm-bench converge --agents 10|2 --tasks 1000,10000,100000|100"],
        tables: &[
            Table {
                rows: &["/steps"],
                columns: &[
                    ("New tasks", "/tasks", 0),
                    ("All running (s)", "/running_secs", 2),
                    ("CPU of all nodes (s)", "/cpu_secs", 2),
                    ("Log entries", "/log_entries", 0),
                    ("Leader's memory (MiB)", "/leader_rss_mib", 0),
                ],
            },
            Table {
                rows: &[],
                columns: &[
                    ("Idle leader (MiB)", "/idle_leader_rss_mib", 1),
                    ("Idle worker (MiB)", "/idle_agent_rss_mib", 1),
                    ("Leader's bytes per task", "/leader_bytes_per_task", 0),
                ],
            },
        ],
    },
    Benchmark {
        name: "upgrade",
        commands: &["swarm-bench upgrade --tasks 100000|100"],
        tables: &[Table {
            rows: &["/steps"],
            columns: &[
                ("Tasks", "/tasks", 0),
                ("Step", "/what", 0),
                ("Longest pause of writes (s)", "/pause_secs", 2),
            ],
        }],
    },
    Benchmark {
        name: "backup",
        commands: &["swarm-bench backup --tasks 100000|100 --turns ROUNDS"],
        tables: &[Table {
            rows: &[],
            columns: &[
                ("Tasks", "/tasks", 0),
                ("File (MiB)", "/file_mib", 1),
                ("Backup alone (s)", "/idle_secs", 1),
                ("Backup during writes (s)", "/busy_secs", 1),
                ("Writes/s alone", "/writes_per_sec_without", 0),
                ("Writes/s during a backup", "/writes_per_sec_with", 0),
            ],
        }],
    },
    Benchmark {
        name: "restore",
        commands: &["swarm-bench restore --tasks 100000|100 --turns ROUNDS"],
        tables: &[Table {
            rows: &[],
            columns: &[
                ("Tasks", "/tasks", 0),
                ("Restore (s)", "/restore_secs", 1),
                ("Start with the log (s)", "/start_secs", 1),
                ("Start from the snapshot (s)", "/start_from_snapshot_secs", 1),
            ],
        }],
    },
    Benchmark {
        name: "api",
        commands: &[
            "swarm-bench api --nodes 1000|5 --commands 100|3 --services 10000|20 --peer docker",
        ],
        tables: &[
            Table {
                rows: &["/lists"],
                columns: &[("List", "/what", 0), ("Rows", "/rows", 0), ("Time (s)", "/secs", 2)],
            },
            Table {
                rows: &[],
                columns: &[
                    ("Nodes", "/nodes", 0),
                    ("Waiting commands", "/commands", 0),
                    ("Polls/s", "/waiting/looks_per_sec", 0),
                    ("Managers' CPU (cores)", "/waiting/cores", 2),
                ],
            },
        ],
    },
    Benchmark {
        name: "console",
        commands: &[
            "swarm-bench console --nodes 10|2 --tasks 1000|100 --turns 21|1",
            "swarm-bench console --nodes 1000|2 --tasks 100000|200 --turns 7|1",
        ],
        tables: &[Table {
            rows: &["/pages"],
            columns: &[
                ("Tasks", "/tasks", 0),
                ("Access", "/who", 0),
                ("Page", "/path", 0),
                ("Median (ms)", "/times/p50_ms", 0),
            ],
        }],
    },
    Benchmark {
        name: "usage",
        commands: &["swarm-bench usage --containers 100|2 --secs 60|2"],
        tables: &[Table {
            rows: &[],
            columns: &[
                ("Containers", "/containers", 0),
                ("CPU without them (% of a core)", "/empty_percent", 2),
                ("CPU with them (% of a core)", "/loaded_percent", 2),
            ],
        }],
    },
    Benchmark {
        name: "scale",
        commands: &[
            "swarm-bench scale --tasks 1000,10000,100000|100 --services 100,1000,10000|100 \
             --turns ROUNDS --rest 60|0",
        ],
        tables: &[
            Table {
                rows: &["/tasks", "/costs"],
                columns: &[
                    ("Tasks of one service", "/size", 0),
                    ("Command", "/command", 0),
                    ("Client's CPU (s)", "/client_cpu_secs", 2),
                    ("Leader's CPU (s)", "/leader_cpu_secs", 2),
                    ("Client's memory (MiB)", "/client_mib", 0),
                    ("Leader's memory (MiB)", "/leader_mib", 0),
                ],
            },
            Table {
                rows: &["/services", "/costs"],
                columns: &[
                    ("Services of one task", "/size", 0),
                    ("Command", "/command", 0),
                    ("Client's CPU (s)", "/client_cpu_secs", 2),
                    ("Leader's CPU (s)", "/leader_cpu_secs", 2),
                    ("Client's memory (MiB)", "/client_mib", 0),
                    ("Leader's memory (MiB)", "/leader_mib", 0),
                ],
            },
            Table {
                rows: &["/tasks"],
                columns: &[
                    ("Tasks", "/size", 0),
                    ("Managers before (MiB)", "/managers_before_mib", 0),
                    ("Managers after the removal (MiB)", "/managers_after_mib", 0),
                ],
            },
            Table {
                rows: &["/services"],
                columns: &[
                    ("Services", "/size", 0),
                    ("Managers before (MiB)", "/managers_before_mib", 0),
                    ("Managers after the removal (MiB)", "/managers_after_mib", 0),
                ],
            },
        ],
    },
    Benchmark {
        name: "scheduler",
        commands: &[
            "swarm-bench scheduler --nodes 1000|10 --tasks 10000|100 --services one",
            "swarm-bench scheduler --nodes 1000|10 --tasks 100000|100 --services one",
            "swarm-bench scheduler --nodes 1000|10 --tasks 100000|100 --services none",
            "swarm-bench scheduler --nodes 1000|10 --tasks 100000|100 --services each",
            "swarm-bench scheduler --nodes 100000|10 --tasks 1000000|100 --services one",
        ],
        tables: &[Table {
            rows: &[],
            columns: &[
                ("Nodes", "/nodes", 0),
                ("Tasks", "/tasks", 0),
                ("Services", "/services", 0),
                ("Index (s)", "/index_secs", 3),
                ("Plan (s)", "/plan_secs", 3),
                ("Apply (s)", "/apply_secs", 3),
                ("Observe (s)", "/observe_secs", 3),
                ("Total (s)", "/total_secs", 3),
                ("Peak memory (MiB)", "/peak_rss_mib", 0),
            ],
        }],
    },
    Benchmark {
        name: "orchestrator",
        commands: &["swarm-bench orchestrator --slots 100000|1000 --nodes 1000|10"],
        tables: &[Table {
            rows: &[],
            columns: &[
                ("Slots", "/slots", 0),
                ("First scan (ms)", "/first_look_ms", 0),
                ("Reconcile, median (ms)", "/reconcile/p50_ms", 3),
                ("Reconcile, longest (ms)", "/reconcile/max_ms", 3),
                ("Peak memory (MiB)", "/peak_rss_mib", 0),
            ],
        }],
    },
    Benchmark {
        name: "leader-start",
        commands: &[
            "swarm-bench leader-start --tasks 1000000|1000 --services 1000|10 --nodes 10000|10",
        ],
        tables: &[Table {
            rows: &[],
            columns: &[
                ("Tasks", "/tasks", 0),
                ("Stages created (s)", "/make_secs", 2),
                ("Ready (s)", "/ready_secs", 2),
                ("Peak memory (MiB)", "/peak_rss_mib", 0),
            ],
        }],
    },
];
