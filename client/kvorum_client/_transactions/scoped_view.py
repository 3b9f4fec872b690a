"""A transaction as a joined function gets it, so that the threads and tasks which it is given to work in its scope."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum_client._transactions.transaction import Transaction

if TYPE_CHECKING:
    from kvorum_client._transactions.scopes import Scope


class ScopedView(Transaction):
    """A view of a transaction with a scope of its own. It shares all other attributes with it, and equals it."""

    __slots__ = ("given", "whole")

    def __init__(self, transaction: Transaction, scope: Scope | None) -> None:
        self.__dict__ = transaction.__dict__
        self.given = scope
        self.whole: Transaction = transaction.whole if isinstance(transaction, ScopedView) else transaction

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Transaction) and other.__dict__ is self.__dict__

    def __hash__(self) -> int:
        return hash(self.whole)
