@echo -off
# The firmware's shell runs this script if the VM's disk has no boot loader at the fallback path.
for %l in shimx64.efi grubx64.efi systemd-bootx64.efi Boot\bootmgfw.efi
  for %f run (0 15)
    if exist fs%f:\EFI then
      for %d in fs%f:\EFI\*
        if exist %d\%l then
          %d\%l
        endif
      endfor
    endif
  endfor
endfor
echo "No boot loader was found on the VM's disks."
