"""The wall clock of Semel's processes. Clients and MinIO keep the real one."""
import struct
import subprocess
import time
from pathlib import Path

DAY_S = 86_400


class Clock:
    def __init__(self, folder: Path) -> None:
        library, self.file, self.day = folder / "clock.so", folder / "clock", 0
        subprocess.run(["cc", "-std=gnu23", "-O2", "-Wall", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("clock.c"), "-ldl"],
                       check=True)
        self.file.write_bytes(bytes(8))
        self.previous_day = 0
        self.environment = {"LD_PRELOAD": str(library), "YEAR_CLOCK_FILE": str(self.file)}

    def step(self, days: int) -> None:
        self.previous_day, self.day = self.day, self.day + days
        with self.file.open("r+b", buffering=0) as file:
            file.write(struct.pack("q", self.day * DAY_S))

    def now_ms(self) -> int:
        return int((time.time() + self.day * DAY_S) * 1000)

    def record_time_ms(self) -> int:
        """From before the last step. A broker may not know of that yet, and would then go by its files' times, which are not stepped."""
        return self.now_ms() - (self.day - self.previous_day) * DAY_S * 1000
