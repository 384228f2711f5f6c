"""Compiles proto/ into the wheel, so that the repository holds no generated code that could be out of date."""
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PROTOS = ["semel/jobs/v1/jobs.proto", "semel/v1/security.proto"]
DESCRIPTORS = "semel/descriptors.binpb"


class CompileProtos(BuildHookInterface):  # type: ignore[type-arg]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self.scratch = tempfile.TemporaryDirectory()
        if version == "editable":
            output = Path(self.root, "crates/python", DESCRIPTORS)
        else:
            output = Path(self.scratch.name, "descriptors")
            build_data["force_include"][str(output)] = DESCRIPTORS
        protoc = [sys.executable, "-m", "grpc_tools.protoc", "--proto_path=.", "--include_imports", f"--descriptor_set_out={output}"]
        subprocess.run([*protoc, *PROTOS], cwd=Path(self.root, "proto"), check=True)

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self.scratch.cleanup()
