"""No request costs much more than its own size and what the caller may see."""
import re
import time
from argparse import Namespace
from contextlib import closing
from dataclasses import replace
from itertools import chain

from .clients import decode
from .cluster import MEMORY_CAP, MIB, SharedCluster
from .shapes import Shape, shapes
from .tenant import Caller, errors, populate, table

# Bytes of response for one of the request.
FACTOR = 16
# Less than one copy of a long name for each entry.
MEMORY_GROWTH_MAX = 40 * MIB
# If these describe little, the requests have missed the tenant's names, and the test shows nothing.
LARGE = re.compile(r"Metadata|Fetch|OffsetFetch|Describe(Groups|Producers|Configs)|\w+GroupDescribe"
                   r"|\w+/(DescribeTopics|FetchOffsets|ListJobs)")


def run(cluster: SharedCluster, options: Namespace) -> None:
    cluster.operator("acl add noisy describe,describe-configs --cluster")
    names, failures, count = populate(cluster), 0, 0
    apis = [api for api in table(cluster, options.full) if re.search(options.only, str(api))]
    with closing(Caller(cluster, "noisy")) as caller:
        for api in apis:
            if LARGE.fullmatch(api.name):
                response = caller.send(Shape(api, names, kind="once"))[1]
                assert len(response) > 300, f"{api} does not describe the tenant's data: {response!r}"
            # A limit may refuse the longer list and let the shorter one through.
            for label, shape in chain(shapes(api, names, 500), shapes(api, names, 2000) if options.full else ()):
                count += 1
                if failure := check(cluster, caller, shape, f"{api} {label}" if options.verbose else ""):
                    failures += 1
                    print(f"FAILED {api} {label}: {failure}")
    print(f"{count} shapes of {len(apis)} requests, {failures} failed")
    if failures or not count:
        raise SystemExit(1)


def check(cluster: SharedCluster, caller: Caller, shape: Shape, trace: str) -> str | None:
    cluster.memory()
    before, begin = cluster.memory(), time.monotonic()
    try:
        request, response = caller.send(shape)
    except TimeoutError:
        return "no response"
    peaks = cluster.memory()
    if trace:
        took = time.monotonic() - begin
        outcome = response[:100] if shape.api.is_grpc or not 0 < len(response) < 200_000 else sorted(errors(decode(shape.api, response)))
        print(f"{took:.2f} s {trace}: {len(request)} -> {len(response)} {outcome}")
    allowed = FACTOR * max(len(request), 128)
    if len(response) > allowed:
        once = len(caller.send(replace(shape, kind="once"))[1])
        if len(response) > once + allowed:
            return f"{len(request):,} bytes got {len(response):,}; unrepeated, {once:,}"
    for node, peak in peaks.items():
        if peak > min(MEMORY_CAP, before[node] + MEMORY_GROWTH_MAX + allowed):
            return f"{len(request):,} bytes took {node} from {before[node] // MIB} to {peak // MIB} MiB"
    return None
