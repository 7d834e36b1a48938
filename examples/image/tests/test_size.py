"""Tests the formatting of sizes."""

import unittest

from size import format_size


class SizeTest(unittest.TestCase):
    """Valid and invalid sizes."""

    def test_unit_is_selected(self) -> None:
        """Units are powers of 1000."""
        self.assertEqual(format_size("2500"), "2.5 kB")

    def test_negative_size_is_refused(self) -> None:
        """No file has a negative size."""
        with self.assertRaises(ValueError):
            format_size("-1")
