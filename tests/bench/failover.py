"""The pause that clients see when a leader is killed."""
import json
import subprocess

from tests.rig import binary

LIMIT_S = 240


def round_of(cluster, topic):
    """Kills who leads the topic while `cluster-load` writes to it, and starts that broker again."""
    load = str(binary("cluster-load"))
    ready = [load, "await", cluster.bootstrap, topic, "--partitions", "1"]
    subprocess.run(ready, check=True, capture_output=True, timeout=LIMIT_S)
    writer = subprocess.Popen([load, "failover", cluster.bootstrap, topic], stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    killed = None
    try:
        if line := writer.stdout.readline():
            killed = cluster.at(json.loads(line)["leader"])
            killed.kill()
        out, err = writer.communicate("killed\n", timeout=LIMIT_S)
    finally:
        writer.kill()
        writer.wait()
        if killed:
            killed.start()
    if writer.returncode:
        raise RuntimeError(f"cluster-load failover failed: {err.strip()[-2000:]}")
    return json.loads(out.splitlines()[-1])
