"""Picks single procedures out of a guide."""

from dataclasses import replace

from tests.harness.manual import Block, Reader


class Guide(Reader):
    """Runs a page's blocks in any order. It ignores the samples of output, which show a new cluster."""

    def run_command(self, command: str) -> str:
        """Run the first line that contains `command`, for blocks that list alternatives."""
        block = self._blocks[self._find_block(("sh", "bash"), command)]
        line = next(line for line in block.text.splitlines() if command in line)
        return self._run_commands(replace(block, text=line))

    def try_command(self, command: str) -> bool:
        """Run a line that the guide says to repeat until it succeeds, and return whether it did."""
        try:
            self.run_command(command)
        except AssertionError as error:
            if "internal error" in str(error):
                raise
            return False
        return True

    def run_over_ssh(self, command: str, address: str) -> str:
        """Run the first block that contains `command` on a server."""
        block = self._blocks[self._find_block(("sh",), command)]
        return self.run(f"ssh {address} sh -e", stdin=block.text)

    def edit_file(self, text: str) -> None:
        """Write or extend a file, as the first `yaml` block that contains `text` shows."""
        self._position = self._find_block(("yaml",), text)
        self._run_until(self._position + 1)

    def _run_commands(self, block: Block) -> str:
        return super()._run_commands(replace(block, samples=()))
