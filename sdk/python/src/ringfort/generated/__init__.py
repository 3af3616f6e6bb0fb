# Generated from src/ringfort/_asyncio/__init__.py by `task generate`.
"""The public classes. They check arguments and run callbacks; an engine does the rest."""
