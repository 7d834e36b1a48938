"""Keeps the stock of a shop in PostgreSQL."""

import psycopg


class OutOfStockError(Exception):
    """An order asks for more items than the shop has."""


class Inventory:
    """The number of items that the shop has of each product."""

    def __init__(self, connection: psycopg.Connection) -> None:
        self.connection = connection
        connection.execute(
            "CREATE TABLE IF NOT EXISTS stock (product text PRIMARY KEY, count integer NOT NULL)"
        )

    def add(self, product: str, count: int) -> None:
        """Adds a delivery to the stock."""
        self.connection.execute(
            "INSERT INTO stock VALUES (%s, %s)"
            " ON CONFLICT (product) DO UPDATE SET count = stock.count + excluded.count",
            (product, count),
        )

    def remove(self, product: str, count: int) -> None:
        """Removes an order from the stock, or raises OutOfStockError."""
        cursor = self.connection.execute(
            "UPDATE stock SET count = count - %s WHERE product = %s AND count >= %s",
            (count, product, count),
        )
        if cursor.rowcount == 0:
            raise OutOfStockError(product)

    def counts(self) -> dict[str, int]:
        """Returns the number of items of each product."""
        return dict(self.connection.execute("SELECT product, count FROM stock").fetchall())
