"""Typed methods for the routes of the server, one module for each subject.

Each route is written once, as a flow. `base.both` makes its blocking method and its asyncio method.
"""
