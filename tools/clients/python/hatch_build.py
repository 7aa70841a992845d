"""Builds the C library and puts it in the wheel. QUORATE_CARGO_PROFILE=dev selects an unoptimised build."""

import os
import shutil
import subprocess
import sysconfig
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class LibraryHook(BuildHookInterface):  # type: ignore[type-arg]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        install = Path(self.root).parent / "install"
        if version == "editable" or not install.exists():
            raise RuntimeError("build the wheel in a clone of Quorate, without --editable: pip wheel tools/clients/python")
        if shutil.which("cargo") is None:
            raise RuntimeError("cargo is not on PATH; building the wheel needs Rust 1.89 or later")
        self.prefix = tempfile.TemporaryDirectory()
        profile = os.environ.get("QUORATE_CARGO_PROFILE", "release")
        command = [str(install), "--prefix", self.prefix.name, "--profile", profile]
        subprocess.run(command, check=True, env={**os.environ, "DESTDIR": ""})
        build_data["force_include"][f"{self.prefix.name}/lib/libquorate.so.0"] = "quorate/libquorate.so"
        build_data["pure_python"] = False
        # ctypes needs no particular interpreter or ABI.
        build_data["tag"] = "py3-none-" + sysconfig.get_platform().replace("-", "_").replace(".", "_")

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self.prefix.cleanup()
