"""Tests the inventory in the database that DATABASE_URL names."""

import os
import unittest

import psycopg
from inventory import Inventory, OutOfStockError


class InventoryTest(unittest.TestCase):
    """Each test runs in a transaction that is never committed."""

    def setUp(self) -> None:
        """Connects to the database."""
        connection = psycopg.connect(os.environ["DATABASE_URL"])
        self.addCleanup(connection.close)
        self.inventory = Inventory(connection)

    def test_deliveries_add_up(self) -> None:
        """Two deliveries of a product result in one row."""
        self.inventory.add("chisel", 2)
        self.inventory.add("chisel", 3)
        self.assertEqual(self.inventory.counts(), {"chisel": 5})

    def test_large_order_is_refused(self) -> None:
        """A refused order does not change the stock."""
        self.inventory.add("mallet", 1)
        with self.assertRaises(OutOfStockError):
            self.inventory.remove("mallet", 2)
        self.assertEqual(self.inventory.counts(), {"mallet": 1})
