"""What Patroni sees, which keeps the state of a PostgreSQL cluster in etcd. Arguments: as of `python_etcd.py`.

Two nodes, `alpha` and `beta`, make the calls of Patroni's main loop. PostgreSQL is not needed for them.
"""

import datetime
import logging
import re
import subprocess

from patroni.dcs import get_dcs

from seen import LIMIT, PORT, Aside, shown, tell


class Log(logging.Handler):
    """Prints what Patroni writes to its log, since some of its calls only return whether they worked."""

    def emit(self, record):
        error = record.exc_info and record.exc_info[1]
        print(f"    {record.levelname} {shown(record.getMessage())} {type(error).__name__} {shown(str(error))}")


def node(name, scope="db", ttl=500, **more):
    config = {"scope": scope, "namespace": "/service/", "name": name, "ttl": ttl, "loop_wait": 10}
    return get_dcs({**config, "retry_timeout": LIMIT, "etcd": {"host": f"127.0.0.1:{PORT}"}, **more})


def member(number, **more):
    address = f"127.0.0.{number}"
    urls = {"conn_url": f"postgres://{address}:5432/postgres", "api_url": f"http://{address}:8008/patroni"}
    return {**urls, "state": "running", "role": "replica", "version": "3.0.2", "xlog_location": 67108960, **more}


def look(what, dcs):
    """Prints the cluster as a node sees it."""
    cluster = dcs.get_cluster()
    print(f"  {what}:")
    for name in cluster._fields:
        value = getattr(cluster, name)
        # etcd lists the members in a random order.
        text = shown(sorted(value, key=lambda member: member.name) if name == "members" else value)
        # The remaining seconds of a key depend on when the server responds.
        print(f"    {name}: {re.sub(r'session=[0-9]+', 'session=SECONDS', text)}")
    return cluster


def bootstrap(alpha, beta):
    look("nothing yet", alpha)
    tell("alpha initializes", alpha.initialize, create_new=True)
    tell("beta is late", beta.initialize, create_new=True)
    tell("alpha gives up", alpha.cancel_initialization)
    tell("beta initializes", beta.initialize, create_new=True)
    tell("beta gives up", beta.cancel_initialization)
    tell("alpha initializes", alpha.initialize, create_new=True)
    tell("with the id of the database", alpha.initialize, create_new=False, sysid="7212345678901234567")
    tell("alpha takes the lead", alpha.take_leader)
    tell("alpha's configuration", alpha.set_config_value, '{"ttl":30,"loop_wait":10}')
    tell("alpha appears", alpha.touch_member, member(1, role="master"))
    tell("beta appears", beta.touch_member, member(2, tags={"nofailover": False}))
    look("two members", beta)


def main_loop(alpha, beta):
    tell("alpha stays", alpha.update_leader, 67108960, {"beta": 67108864}, {"alpha": "http://127.0.0.1:8008/patroni"})
    tell("beta cannot take the lead", beta.attempt_to_acquire_leader)
    tell("beta cannot stay", beta.update_leader, 1)
    cluster = look("after a round", beta)
    waiting = Aside(beta.watch, cluster.leader.index, LIMIT)
    tell("alpha stays", alpha.update_leader, 67109000)
    tell("beta hears of it", waiting.result)
    tell("nothing happens", beta.watch, alpha.get_cluster().leader.index, 2)
    tell("changed configuration", alpha.set_config_value, '{"ttl":20}', cluster.config.index)
    tell("changed from an old state", alpha.set_config_value, '{"ttl":10}', cluster.config.index)
    tell("history", alpha.set_history_value, '[[1,67108960,"no recovery target specified"]]')
    tell("synchronous", alpha.write_sync_state, "alpha", ["beta"])
    sync = look("synchronous", beta).sync
    tell("no longer", alpha.delete_sync_state, sync.index + 1)
    tell("no longer", alpha.delete_sync_state, sync.index)


def switchover(alpha, beta):
    at = datetime.datetime(2030, 1, 2, 3, 4, 5, tzinfo=datetime.timezone.utc)
    tell("planned", alpha.manual_failover, "alpha", "beta", at)
    planned = look("planned", beta).failover
    tell("now", alpha.manual_failover, "alpha", "beta", index=planned.index)
    waiting = Aside(beta.watch, beta.get_cluster().leader.index, LIMIT)
    tell("alpha steps down", alpha.delete_leader, 67110000)
    tell("beta hears of it", waiting.result)
    tell("beta takes the lead", beta.attempt_to_acquire_leader)
    tell("done", beta.manual_failover, "", "", index=beta.get_cluster().failover.index)
    tell("alpha steps down again", alpha.delete_leader)
    look("beta leads", alpha)


def failover(alpha, beta):
    """Beta is lost, and its keys expire."""
    lost = node("beta", ttl=1)
    tell("beta appears for the last time", lost.touch_member, member(2))
    tell("beta stays for the last time", lost.update_leader, 67120000)
    while (cluster := alpha.get_cluster()).leader or len(cluster.members) > 1:
        alpha.watch(cluster.leader and cluster.leader.index, 1)
    look("beta is lost", alpha)
    tell("alpha takes the lead", alpha.attempt_to_acquire_leader)
    tell("beta comes back", beta.update_leader, 67130000)
    tell("beta appears", beta.touch_member, member(2))
    look("alpha leads", beta)


def commands(_, __):
    """What an operator does."""
    for command in [
        "topology db",
        "edit-config db --force -s ttl=25 -s postgresql.parameters.max_connections=50",
        "history db",
    ]:
        words = ["/usr/bin/patronictl", "-d", f"etcd://127.0.0.1:{PORT}", *command.split()]
        ended = subprocess.run(words, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=LIMIT)
        print(f"  patronictl {command}: {ended.returncode}")
        for line in ended.stdout.splitlines():
            print("   ", line.replace(str(PORT), "PORT"))


def groups(_, __):
    """A cluster with the Citus extension has a directory for each group of nodes."""
    coordinator, worker = [node("c", "citus", citus={"group": 0}), node("w", "citus", citus={"group": 1})]
    for dcs in [worker, coordinator]:
        tell("initializes", dcs.initialize, create_new=True, sysid="1")
        tell("takes the lead", dcs.take_leader)
        tell("appears", dcs.touch_member, member(3))
    cluster = look("coordinator", coordinator)
    tell("workers", lambda: {group: worker.leader.name for group, worker in cluster.workers.items()})
    tell("the worker sees the coordinator", lambda: worker.get_citus_coordinator().leader.name)


def end(alpha, beta):
    tell("alpha steps down", alpha.delete_leader)
    tell("all is deleted", alpha.delete_cluster)
    tell("again", beta.delete_cluster)
    look("nothing is left", beta)


logging.getLogger("patroni").addHandler(Log(logging.INFO))
logging.getLogger("patroni").setLevel(logging.INFO)
nodes = [node("alpha"), node("beta")]
for part in [bootstrap, main_loop, switchover, failover, commands, groups, end]:
    print(part.__name__)
    part(*nodes)
