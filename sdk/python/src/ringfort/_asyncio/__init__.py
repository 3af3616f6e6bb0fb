"""The public classes. They check arguments and run callbacks; an engine does the rest."""
